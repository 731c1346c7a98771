//! Timeouts for sled, which hangs on some damaged files.
//!
//! On some damaged files sled neither fails nor panics, and never returns. No thread can be ended from outside, so one
//! that is abandoned stays with the process, and may keep a core busy.

use std::{
    io,
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

/// The timeouts for a log of `bytes`, before the disk is checked and after it: far longer than any log was seen to
/// take, on a slow disk and a busy processor.
pub(super) fn for_log(bytes: u64) -> [Duration; 2] {
    const TIMEOUT_MIN: Duration = Duration::from_secs(30);
    const TIMEOUT_PER_MIB: Duration = Duration::from_millis(50);
    let mib = u32::try_from(bytes >> 20).unwrap_or(u32::MAX);
    [TIMEOUT_MIN.saturating_add(TIMEOUT_PER_MIB.saturating_mul(mib)); 2]
}

/// Runs `work` on a thread of its own. `None` if it takes longer than both timeouts, see [`receive`].
pub(super) fn run<T: Send + 'static>(
    timeouts: [Duration; 2],
    check_disk: impl FnOnce() -> io::Result<()>,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Option<T>> {
    let (done, outcome) = mpsc::sync_channel(1);
    thread::Builder::new().name("log-opener".to_owned()).spawn(move || {
        // After the timeout there is no receiver.
        let _ = done.send(work());
    })?;
    Ok(receive(&outcome, timeouts, check_disk))
}

/// Waits for the outcome of a thread. `None` if it takes longer than both timeouts.
///
/// A disk that hangs is not the log's fault. So `check_disk` is called between the two timeouts: it writes to the same
/// disk, and returns when that responds.
pub(super) fn receive<T>(
    outcome: &Receiver<T>,
    [before, after]: [Duration; 2],
    check_disk: impl FnOnce() -> io::Result<()>,
) -> Option<T> {
    if let Ok(outcome) = outcome.recv_timeout(before) {
        return Some(outcome);
    }
    if check_disk().is_err() {
        // A failing disk tells nothing about the log, and the thread gets the same error.
        return outcome.recv().ok();
    }
    outcome.recv_timeout(after).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_TIME: Duration = Duration::ZERO;
    const LONG: Duration = Duration::from_hours(1);

    #[test]
    fn a_result_within_the_timeout_is_returned() {
        let outcome = run([LONG; 2], || Ok(()), || 7);
        assert_eq!(outcome.unwrap(), Some(7));
    }

    #[test]
    fn a_thread_that_never_returns_is_given_up() {
        let (_never, endless) = mpsc::channel::<()>();
        let outcome = run([NO_TIME; 2], || Ok(()), move || endless.recv());
        assert_eq!(outcome.unwrap(), None);
    }

    #[test]
    fn a_thread_that_waited_for_the_disk_gets_the_second_timeout() {
        let (disk, moves) = mpsc::channel();
        let check_disk = || disk.send(()).map_err(io::Error::other);
        let outcome = run([NO_TIME, LONG], check_disk, move || moves.recv());
        assert_eq!(outcome.unwrap(), Some(Ok(())));
    }
}
