//! Repeats the checks of the greeting while a connection lasts: certificates expire, and authorities change.

use std::future::pending;

use convoy_credentials::Trust;
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::{sync::watch, time::Interval};

use super::{
    RefusalReason, Security, SharedLinks, refusal::LinkRefusal, socket::CertificateChain, unix_time,
};

/// The checks of one connection.
pub(super) struct Checks<'a> {
    shared: &'a SharedLinks,
    verify: Verify,
    renewals: Renewals,
    ticks: Interval,
}

/// [`Trust::verify_caller`] or [`Trust::verify_called`], depending on which side opened the connection.
type Verify = fn(&Trust, &[CertificateDer<'_>], UnixTime) -> Result<(), rustls::Error>;

/// Signals that the credentials were renewed, if there are any.
pub(super) struct Renewals(Option<watch::Receiver<u64>>);

impl Renewals {
    pub(super) fn of(security: &Security) -> Self {
        match security {
            Security::Insecure => Self(None),
            Security::Mutual(credentials) => Self(Some(credentials.version())),
        }
    }

    /// Returns once for every renewal.
    pub(super) async fn next(&mut self) {
        let Some(version) = &mut self.0 else {
            return pending().await;
        };
        if version.changed().await.is_err() {
            // There will be no more renewals.
            pending::<()>().await;
        }
    }
}

impl<'a> Checks<'a> {
    pub(super) fn new(shared: &'a SharedLinks, verify: Verify) -> Self {
        let mut ticks = tokio::time::interval(shared.timing.recheck);
        ticks.reset();
        let renewals = Renewals::of(&shared.security);
        Self { shared, verify, renewals, ticks }
    }

    /// Returns when the peer would be refused if it connected now.
    pub(super) async fn failed(&mut self, chain: Option<&CertificateChain>) -> LinkRefusal {
        loop {
            tokio::select! {
                _ = self.ticks.tick() => {}
                () = self.renewals.next() => {}
            }
            if let Err(refusal) = self.trusted(chain) {
                return refusal;
            }
        }
    }

    fn trusted(&self, chain: Option<&CertificateChain>) -> Result<(), LinkRefusal> {
        let (Security::Mutual(credentials), Some(chain)) = (&self.shared.security, chain) else {
            return Ok(());
        };
        let verified = (self.verify)(&credentials.trust(), chain, unix_time());
        verified.map_err(|error| {
            if let rustls::Error::InvalidCertificate(error) = error {
                return LinkRefusal::of_certificate(&error);
            }
            LinkRefusal::ours(
                RefusalReason::BadCertificate,
                format!("its certificate is not valid: {error}"),
            )
        })
    }
}
