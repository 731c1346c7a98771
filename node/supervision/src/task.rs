//! A task that belongs to an actor. It waits on sockets and disks, so that the actor's mailbox does not have to. A worker
//! is an actor that is nothing but such a task.

use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, Message, SpawnErr};
use tokio::task::JoinHandle;

/// A running task. It is aborted when its owner's state is dropped, however the owner ends.
#[derive(Debug)]
pub struct OwnedTask(JoinHandle<()>);

impl OwnedTask {
    /// Runs `work` for `owner`, which receives `ended` when the task returns, panics or is aborted.
    #[expect(clippy::disallowed_methods, reason = "its owner learns of its end, and aborts it")]
    pub fn start<M: Message>(
        owner: &ActorRef<M>,
        work: impl Future<Output = ()> + Send + 'static,
        ended: impl FnOnce() -> M + Send + 'static,
    ) -> Self {
        let notice = EndNotice { owner: owner.clone(), ended: Some(ended) };
        Self(tokio::spawn(async move {
            let _notice = notice;
            work.await;
        }))
    }
}

impl Drop for OwnedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Tells the owner that the task has ended, however it ended.
struct EndNotice<M: Message, F: FnOnce() -> M> {
    owner: ActorRef<M>,
    ended: Option<F>,
}

impl<M: Message, F: FnOnce() -> M> Drop for EndNotice<M, F> {
    fn drop(&mut self) {
        if let Some(ended) = self.ended.take() {
            // Fails if the owner has stopped.
            let _ = self.owner.cast(ended());
        }
    }
}

/// Starts an actor that runs one task and takes no messages. `work` returns only when it fails, and the actor fails with
/// it.
pub(super) async fn spawn_worker(
    work: impl Future<Output = ()> + Send + 'static,
    parent: ActorCell,
) -> Result<ActorCell, SpawnErr> {
    let (worker, _ended) = Actor::spawn_linked(None, Worker, Box::pin(work), parent).await?;
    Ok(worker.get_cell())
}

#[derive(Debug)]
struct Worker;

#[derive(Debug)]
struct Ended;

impl Actor for Worker {
    type Msg = Ended;
    type State = OwnedTask;
    type Arguments = BoxFuture<'static, ()>;

    async fn pre_start(
        &self,
        myself: ActorRef<Ended>,
        work: BoxFuture<'static, ()>,
    ) -> Result<OwnedTask, ActorProcessingErr> {
        Ok(OwnedTask::start(&myself, work, || Ended))
    }

    async fn handle(
        &self,
        _myself: ActorRef<Ended>,
        Ended: Ended,
        _work: &mut OwnedTask,
    ) -> Result<(), ActorProcessingErr> {
        Err("its task ended".into())
    }
}
