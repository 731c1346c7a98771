//! The certificate renewal: reloads changed certificate files without a restart, and warns before a certificate
//! expires.
//!
//! Owns: which warnings it has logged.
//! Receives: its own ticks.
//! Publishes: the certificate, to the listeners that serve with it.
//! Restarts: from the files.

use std::{sync::Arc, time::Duration};

use convoy_serving::server::tls::{Certificate, CertificateState};
use convoy_supervision::{ChildSpec, Policy};
use convoy_system::{chain, clock};
use ractor::{Actor, ActorProcessingErr, ActorRef};

/// How often the files are read. They are small, and are renewed days before they expire. A file watch would
/// gain little for its special cases: symlinks swapped by Kubernetes, renames.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// Watches one certificate.
#[derive(Clone, Copy, Debug)]
pub struct CertificateRenewal;

/// Time to read the files.
#[derive(Debug)]
pub struct CertificateTick;

/// What the renewal starts with.
#[derive(Clone, Debug)]
pub struct Arguments {
    pub certificate: Arc<Certificate>,
    /// Whether changed files are reloaded.
    pub reload: bool,
}

/// The renewal's state.
#[derive(Debug)]
pub struct State {
    arguments: Arguments,
    validity: CertificateState,
    /// The last error, so that it is not logged again.
    logged_error: Option<String>,
}

impl Actor for CertificateRenewal {
    type Msg = CertificateTick;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<CertificateTick>,
        arguments: Arguments,
    ) -> Result<State, ActorProcessingErr> {
        myself.send_interval(READ_INTERVAL, || CertificateTick);
        let mut state = State { arguments, validity: CertificateState::Valid, logged_error: None };
        state.log_validity();
        Ok(state)
    }

    async fn handle(
        &self,
        _myself: ActorRef<CertificateTick>,
        CertificateTick: CertificateTick,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        if state.arguments.reload {
            state.reload().await?;
        }
        state.log_validity();
        Ok(())
    }
}

impl State {
    async fn reload(&mut self) -> Result<(), ActorProcessingErr> {
        let certificate = Arc::clone(&self.arguments.certificate);
        // All actors share this thread, and a disk may hang.
        match tokio::task::spawn_blocking(move || certificate.reload()).await? {
            Ok(changed) => {
                if changed || self.logged_error.take().is_some() {
                    tracing::info!("the certificate of the ext_proc port was reloaded");
                }
            }
            Err(error) => {
                let text = chain(&error);
                if self.logged_error.as_ref() != Some(&text) {
                    let remedy = error.remedy();
                    tracing::error!(error = text, remedy, "the last good certificate stays");
                    self.logged_error = Some(text);
                }
            }
        }
        Ok(())
    }

    /// Logs once that the certificate in use expires soon, and once that it is not valid.
    fn log_validity(&mut self) {
        let validity = self.arguments.certificate.validity(clock::wall());
        if validity == std::mem::replace(&mut self.validity, validity) {
            return;
        }
        let remedy = "renew tls.crt and tls.key in --cert-path; gateways that verify them refuse this \
                      replica otherwise";
        match validity {
            CertificateState::Valid => {}
            CertificateState::ExpiresSoon => {
                tracing::warn!(remedy, "the certificate of the ext_proc port expires soon");
            }
            CertificateState::Expired => {
                tracing::error!(remedy, "the certificate of the ext_proc port has expired");
            }
            CertificateState::NotYetValid => {
                tracing::error!(remedy, "the certificate of the ext_proc port is not valid yet");
            }
        }
    }
}

/// The renewal as a supervisor's child.
pub fn child(arguments: Arguments, policy: Policy) -> ChildSpec {
    ChildSpec::actor("certificate-renewal", policy, CertificateRenewal, arguments, |_| {})
}
