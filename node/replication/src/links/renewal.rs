//! Certificate renewal: reloads changed credentials without a restart.
//!
//! Owns: the last fault of the files that it logged.
//! Receives: its own ticks.
//! Publishes: the credentials, to the listener and the links.
//! Restarts: from the files.

use std::{sync::Arc, time::Duration};

use convoy_credentials::Credentials;
use convoy_system::chain;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::unix_time;

/// Between two reads of the files. They are small, and certificates are renewed hours before they expire.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The actor.
#[derive(Clone, Copy, Debug)]
pub(super) struct CredentialsRenewal;

/// Time to read the files.
#[derive(Debug)]
pub(super) struct CredentialsTick;

/// The credentials, and what is wrong with the files.
#[derive(Debug)]
pub(super) struct State {
    credentials: Arc<Credentials>,
    /// The fault that the last read found, and whether it was logged. The files are often written one after the other, so
    /// a fault is logged when two reads in a row find it.
    fault: Option<(String, bool)>,
}

impl Actor for CredentialsRenewal {
    type Msg = CredentialsTick;
    type State = State;
    type Arguments = Arc<Credentials>;

    async fn pre_start(
        &self,
        myself: ActorRef<CredentialsTick>,
        credentials: Arc<Credentials>,
    ) -> Result<State, ActorProcessingErr> {
        myself.send_interval(RELOAD_INTERVAL, || CredentialsTick);
        Ok(State { credentials, fault: None })
    }

    async fn handle(
        &self,
        _myself: ActorRef<CredentialsTick>,
        CredentialsTick: CredentialsTick,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let before = state.fault.take();
        let credentials = Arc::clone(&state.credentials);
        // Actors share one thread, and a disk may hang.
        let reading = tokio::task::spawn_blocking(move || credentials.reload(unix_time()));
        match reading.await? {
            Ok(changed) => {
                if changed || before.is_some_and(|(_, logged)| logged) {
                    tracing::info!("cluster credentials reloaded");
                }
            }
            Err(error) => {
                let text = chain(&error);
                let again = before.filter(|(known, _)| *known == text);
                if let Some((_, false)) = again {
                    let remedy = error.remedy();
                    tracing::error!(
                        error = text,
                        remedy,
                        "cannot reload the cluster credentials; the last good ones stay in use"
                    );
                }
                state.fault = Some((text, again.is_some()));
            }
        }
        Ok(())
    }
}
