//! Links over real sockets: exchanges, refusals and faults.

mod authority;
mod credentials;
mod exchange;
mod fixture;
mod hostile;
mod log;
mod renewal;
mod strangers;

use self::{
    authority::{Authority, CertificateSpec},
    fixture::{Replica, ReplicaSpec, destination, eventually, text_of},
};
use super::*;
