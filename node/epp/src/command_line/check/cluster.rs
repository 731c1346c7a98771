//! Checks the flags of a cluster of replicas.

use std::{env, fmt, path::PathBuf, time::Duration};

use convoy_credentials::CredentialFiles;
use convoy_notation::duration_to_text;
use convoy_raft::{
    identity::ReplicaName,
    peers::{Address, BadAddress, BadPeers, DeclaredSize, Peers},
};
use convoy_replication::cluster::{PeersResolver, PeersSecurity, Reach, Settings, Waits};

use super::refused;
use crate::command_line::{
    CommandLineError, Environment, arguments::GivenFlags, parsed::ClusterFlags,
};

/// A smaller index would hold next to nothing.
const INDEX_BYTES_MIN: u64 = 1 << 20;

/// The name of a replica without peers that has none; only its own log contains it.
const DEFAULT_NAME: &str = "epp";

/// How `--cluster-peers` begins if the API server knows the peers. A port follows.
const KUBERNETES: &str = "kubernetes:";

/// Flags without effect if there are no peers.
const PEER_FLAGS: [&str; 4] =
    ["cluster-size", "cluster-listen", "cluster-advertise", "cluster-insecure"];

/// Flags without effect if there are neither peers nor an admin port that other machines reach.
const CREDENTIAL_FLAGS: [&str; 3] = ["cluster-cert", "cluster-key", "cluster-ca"];

pub(super) fn check(
    flags: &ClusterFlags,
    given: &GivenFlags,
    environment: &Environment,
    (notices, admin_is_secured): (&mut Vec<String>, bool),
) -> Result<Settings, CommandLineError> {
    let reach = match flags.peers.as_str() {
        "" => {
            let files = CREDENTIAL_FLAGS.into_iter().filter(|_| !admin_is_secured);
            let unused = PEER_FLAGS.into_iter().chain(files).filter(|name| given.contains(name));
            notices.extend(
                unused.map(|name| format!("--{name} has no effect without --cluster-peers")),
            );
            None
        }
        peers => Some(peers),
    };
    let name = name(flags, environment, reach.is_some())?;
    let reach = reach.map(|peers| self::reach(peers, &name, flags, environment)).transpose()?;
    if flags.index_memory_max < INDEX_BYTES_MIN {
        let value = flags.index_memory_max.to_string();
        return Err(refused("index-memory-max", &value, "1Mi or more"));
    }
    if flags.data_dir.is_empty() {
        return Err(refused("data-dir", "", "a directory, or leave the flag out"));
    }
    let alone = reach.is_none();
    Ok(Settings {
        name,
        pod: environment.name.clone(),
        kubeconfig: None,
        reach,
        data_directory: PathBuf::from(&flags.data_dir),
        // A pod with a read-only root can write to shared memory, if to nothing else.
        temporary_parents: vec![env::temp_dir(), PathBuf::from("/dev/shm")],
        secret_file: path(&flags.secret_file),
        index_bytes_max: flags.index_memory_max,
        waits: waits(flags, alone && !given.contains("batch-delay"))?,
    })
}

fn name(
    flags: &ClusterFlags,
    environment: &Environment,
    has_peers: bool,
) -> Result<ReplicaName, CommandLineError> {
    let given = Some(flags.replica_name.as_str()).filter(|name| !name.is_empty());
    let found = given.or(environment.name.as_deref());
    let name = match found.map(ReplicaName::new) {
        Some(Ok(name)) => return Ok(name),
        // The host name may be no valid replica name.
        Some(Err(_)) | None if !has_peers && given.is_none() => ReplicaName::new(DEFAULT_NAME),
        Some(Err(fault)) => Err(fault),
        None => ReplicaName::new(""),
    };
    name.map_err(|fault| invalid("replica-name", &fault))
}

fn reach(
    peers: &str,
    name: &ReplicaName,
    flags: &ClusterFlags,
    environment: &Environment,
) -> Result<Reach, CommandLineError> {
    let ClusterFlags { listen, advertise, size, .. } = flags;
    let expected = "an address such as [::]:9010";
    let listen: std::net::SocketAddr =
        listen.parse().map_err(|_| refused("cluster-listen", listen, expected))?;
    let advertised = match (advertise.as_str(), &environment.host) {
        ("", Some(host)) if host.contains(':') => format!("[{host}]:{}", listen.port()),
        ("", Some(host)) => format!("{host}:{}", listen.port()),
        ("", None) => String::new(),
        (given, _) => given.to_owned(),
    };
    let advertised = advertised_address(&advertised, listen.port())?;
    let (peers, resolver) = self::peers(peers, *size)?;
    let size = match *size {
        0 => None,
        size => Some(u16::try_from(size).unwrap_or(u16::MAX)),
    };
    let declared = peers.declared(size, name, &advertised);
    let declared = declared.map_err(|fault| invalid("cluster-size", &fault))?;
    let DeclaredSize { replicas: declared, adds_own } = declared;
    Ok(Reach {
        peers,
        resolver,
        declared,
        adds_own,
        listen,
        advertised,
        security: security(flags)?,
    })
}

fn peers(text: &str, size: u32) -> Result<(Peers, PeersResolver), CommandLineError> {
    let Some(port) = text.trim().strip_prefix(KUBERNETES) else {
        let listed = text.parse().map_err(|fault: BadPeers| invalid("cluster-peers", &fault))?;
        return Ok((listed, PeersResolver::Dns));
    };
    // The host is a name for the log alone.
    let name = format!("{KUBERNETES}{port}").parse();
    let expected = "kubernetes:PORT, such as kubernetes:9010";
    let name = name.map_err(|_: BadAddress| refused("cluster-peers", text, expected))?;
    if size == 0 {
        let why =
            "kubernetes:PORT does not say how many replicas there are at first; add --cluster-size";
        return Err(invalid("cluster-size", &why));
    }
    Ok((Peers::Named(name), PeersResolver::Kubernetes))
}

/// A replica that listens on any free port advertises port 0 until it is bound, and an [`Address`] must have a port.
fn advertised_address(text: &str, listened: u16) -> Result<Address, CommandLineError> {
    let bad = |fault: BadAddress| invalid("cluster-advertise", &fault);
    match text.strip_suffix(":0").filter(|_| listened == 0) {
        Some(host) => Ok(format!("{host}:1").parse::<Address>().map_err(bad)?.at_port(0)),
        None => text.parse().map_err(bad),
    }
}

/// The files that secure the cluster; `None` unless all three are given.
pub(super) fn files(flags: &ClusterFlags) -> Option<CredentialFiles> {
    let ClusterFlags { cert, key, ca, .. } = flags;
    Some(CredentialFiles { certificate: path(cert)?, key: path(key)?, authority: path(ca)? })
}

fn security(flags: &ClusterFlags) -> Result<PeersSecurity, CommandLineError> {
    let ClusterFlags { cert, key, ca, insecure, .. } = flags;
    if let (Some(files), false) = (files(flags), *insecure) {
        return Ok(PeersSecurity::Mutual(files));
    }
    match (path(cert), path(key), path(ca), *insecure) {
        (None, None, None, true) => Ok(PeersSecurity::Insecure),
        (_, _, _, true) => Err(CommandLineError::Contradiction {
            first: "cluster-insecure",
            second: "cluster-cert",
            remedy: "remove --cluster-insecure to use the certificates, or the certificates"
                .to_owned(),
        }),
        (_, _, _, false) => Err(invalid(
            "cluster-peers",
            &"connections between replicas need --cluster-cert, --cluster-key and --cluster-ca; give all three, \
              or --cluster-insecure",
        )),
    }
}

fn waits(flags: &ClusterFlags, writes_rarely: bool) -> Result<Waits, CommandLineError> {
    let &ClusterFlags { batch_delay, ready_after, reform_after, remove_after, .. } = flags;
    let at_least = |name, value: Duration, least: Duration| {
        if value < least {
            let least = duration_to_text(least);
            return Err(refused(name, &duration_to_text(value), &format!("{least} or more")));
        }
        Ok(())
    };
    // A shorter time than an election takes would form the cluster again at each one.
    at_least("reform-after", reform_after, Duration::from_secs(10))?;
    at_least("remove-after", remove_after, Duration::from_secs(30))?;
    if Duration::from_secs(1) < batch_delay {
        return Err(refused("batch-delay", &duration_to_text(batch_delay), "1s or less"));
    }
    let batch = if writes_rarely { Waits::BATCH_ALONE } else { batch_delay };
    Ok(Waits { batch, ready: ready_after, reform: reform_after, remove: remove_after })
}

fn invalid(name: &'static str, why: &dyn fmt::Display) -> CommandLineError {
    CommandLineError::Refused { name, why: why.to_string() }
}

fn path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| text.into())
}
