//! The moving thread: moves a full half of the side file to sled, while the other half takes new commits.
//!
//! An entry costs sled far less this way than if each were synced alone, and no request waits for it. The thread also
//! removes purged entries, in steps between which a half can be moved.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{Receiver, SyncSender, TryRecvError, sync_channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use super::{
    SharedStore,
    changes::StoreChanges,
    engine::{REMOVED_MAX, SledEngine},
    error::{WriteError, caught_writing},
    home,
    side::{Half, Halves},
    state::CommitState,
    tail::Moved,
    timeout,
};
use crate::panics::lock;

/// A half of the side file that has to be moved.
#[derive(Debug)]
pub(super) struct Full {
    pub(super) half: Half,
    /// Its last commit.
    pub(super) commit: u64,
    pub(super) moved: Moved,
}

/// The thread, as the writer sees it.
#[derive(Debug)]
pub(super) struct Mover {
    halves: Option<SyncSender<Full>>,
    outcomes: Receiver<Result<(), WriteError>>,
    moving: bool,
    thread: Option<JoinHandle<()>>,
    shared: Arc<SharedStore>,
    /// The store's directory, to check the disk.
    home: PathBuf,
    /// Timeouts for a log of this many bytes, see [`timeout::receive`].
    timeouts: fn(u64) -> [Duration; 2],
}

impl Mover {
    /// Starts the thread. sled holds `state`, and may hold records of purged entries.
    pub(super) fn start(
        shared: Arc<SharedStore>,
        halves: Arc<Halves>,
        state: &CommitState,
        home: &Path,
    ) -> io::Result<Self> {
        let (sender, full) = sync_channel(1);
        let (answers, outcomes) = sync_channel(2);
        let mut moving =
            Moving { shared: Arc::clone(&shared), halves, purged: None, sweeping: false };
        moving.note_purged(state);
        let thread = thread::Builder::new()
            .name("log-mover".to_owned())
            .spawn(move || moving.run(&full, &answers))?;
        Ok(Self {
            halves: Some(sender),
            outcomes,
            moving: false,
            thread: Some(thread),
            shared,
            home: home.to_owned(),
            timeouts: timeout::for_log,
        })
    }

    /// Whether nothing is being moved.
    pub(super) fn is_free(&mut self) -> Result<bool, WriteError> {
        match self.outcomes.try_recv() {
            Ok(outcome) => {
                self.moving = false;
                outcome?;
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return Err(WriteError::Closed),
        }
        Ok(!self.moving)
    }

    /// Waits until nothing is being moved. A thread that hangs in sled is abandoned; the next opening finds that it has
    /// the log, and sets that aside.
    pub(super) fn wait(&mut self) -> Result<(), WriteError> {
        if self.is_free()? {
            return Ok(());
        }
        self.moving = false;
        let timeouts = (self.timeouts)(lock(&self.shared.figures).disk_bytes);
        let outcome = timeout::receive(&self.outcomes, timeouts, || home::check_disk(&self.home));
        outcome.unwrap_or_else(|| {
            self.thread = None;
            self.shared.archive.give_up();
            Err(WriteError::Endless { after: timeouts.iter().sum() })
        })
    }

    /// Starts to move `full`. Only one half can be moved at a time.
    pub(super) fn take(&mut self, full: Full) -> Result<(), WriteError> {
        self.wait()?;
        let halves = self.halves.as_ref().ok_or(WriteError::Closed)?;
        halves.send(full).map_err(|_| WriteError::Closed)?;
        self.moving = true;
        Ok(())
    }
}

impl Drop for Mover {
    fn drop(&mut self) {
        self.halves.take();
        // It catches its own panics, and reports them.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// The thread's state.
struct Moving {
    shared: Arc<SharedStore>,
    halves: Arc<Halves>,
    /// All up to this index is purged.
    purged: Option<u64>,
    /// Records of purged entries may be left.
    sweeping: bool,
}

impl Moving {
    fn run(mut self, full: &Receiver<Full>, outcomes: &SyncSender<Result<(), WriteError>>) {
        loop {
            let next = if self.sweeping {
                full.try_recv()
            } else {
                self.shared.archive.rest();
                full.recv().map_err(|_| TryRecvError::Disconnected)
            };
            let outcome = match next {
                Ok(full) => Some(caught_writing(|| self.take(&full))),
                Err(TryRecvError::Empty) => caught_writing(|| self.sweep()).err().map(Err),
                Err(TryRecvError::Disconnected) => return,
            };
            if let Some(outcome) = outcome {
                let failed = outcome.is_err();
                if outcomes.send(outcome).is_err() || failed {
                    return;
                }
            }
        }
    }

    fn take(&mut self, full: &Full) -> Result<(), WriteError> {
        let moved = self.shared.archive.with(|engine| {
            let mut held = read_state(engine)?.commit;
            let mut changed = 0;
            for record in self.halves.records(full.half) {
                let record = record.map_err(WriteError::Unreadable)?;
                if record.commit == held + 1
                    && let Some(changes) = StoreChanges::read(record.body)
                {
                    engine.apply(&changes)?;
                    changed += changes.count();
                    held += 1;
                }
            }
            if held != full.commit {
                return Err(WriteError::Lost { commit: held + 1 });
            }
            engine.finish()?;
            Ok((read_state(engine)?, changed))
        })?;
        let Some((state, changed)) = moved else {
            return Err(WriteError::Closed);
        };
        lock(&self.shared.tail).moved(full.moved);
        self.note_purged(&state);
        // As many as were added, since there may always be another half to move.
        for _ in 0..changed.div_ceil(REMOVED_MAX) {
            self.sweep()?;
        }
        Ok(())
    }

    fn note_purged(&mut self, state: &CommitState) {
        let purged = state.purged.map(|purged| purged.log_id.index);
        self.sweeping |= self.purged != purged;
        self.purged = purged;
    }

    /// Removes some records of purged entries. A crash leaves the rest to the next opening.
    fn sweep(&mut self) -> Result<(), WriteError> {
        let Some(purged) = self.purged.filter(|_| self.sweeping) else {
            return Ok(());
        };
        let swept = self.shared.archive.with(|engine| engine.sweep(purged))?;
        let swept = swept.ok_or(WriteError::Closed)?;
        self.sweeping = swept == REMOVED_MAX;
        lock(&self.shared.figures).swept += swept as u64;
        Ok(())
    }
}

fn read_state(engine: &SledEngine) -> Result<CommitState, WriteError> {
    let written = engine.state()?;
    Ok(written.map(|written| CommitState::read(&written)).transpose()?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc};

    use super::*;
    use crate::store::{
        StoreLocation, engine::Archive, home::LockedDirectory, recovery, recovery::Recovered,
    };

    #[test]
    fn a_sled_that_never_comes_back_is_given_up_and_its_log_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let home =
            LockedDirectory::open(&StoreLocation::Directory(directory.path().to_owned())).unwrap();
        let (recovered, _) = recovery::open(&home).unwrap();
        let Recovered { engine, mut side, state, tail, .. } = recovered;
        let shared = Arc::new(SharedStore {
            tail: Mutex::new(tail),
            archive: Archive::new(home.sled(), engine),
            figures: Mutex::default(),
        });
        let mut mover =
            Mover::start(Arc::clone(&shared), side.halves(), &state, home.path()).unwrap();
        mover.timeouts = |_| [Duration::ZERO; 2];
        let (begins, begun) = mpsc::channel();
        let (_never, endless) = mpsc::channel::<()>();
        let hangs = Arc::clone(&shared);
        thread::spawn(move || {
            hangs.archive.with(|_| {
                begins.send(()).unwrap();
                Ok::<_, sled::Error>(endless.recv())
            })
        });
        begun.recv().unwrap();

        let (half, written) = (side.turn().unwrap(), Moved { before: 0, truncations: 0 });
        mover.take(Full { half, commit: 0, moved: written }).unwrap();
        let fault = mover.wait().unwrap_err();
        assert!(matches!(fault, WriteError::Endless { .. }), "{fault}");
        drop(mover);
        shared.archive.close();
        let (_, aside) = recovery::open(&home).unwrap();
        assert!(aside.is_some());
    }
}
