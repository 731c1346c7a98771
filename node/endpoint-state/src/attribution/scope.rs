//! The ways in which requests resemble each other.

use crate::hash::mix;

/// Hashes of what may make a request fail. They are the same on all replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Signature {
    /// The body, which a retry repeats.
    pub prompt: u64,
    /// The longest prefix of the prompt that any endpoint has cached.
    pub prefix: Option<u64>,
    /// The tenant, the credentials and the user agent.
    pub client: u64,
    /// The model and the API.
    pub model: u64,
    /// The order of magnitude of the body, and whether the response is streamed.
    pub shape: u64,
}

/// A set of requests that agree in parts of their [`Signature`], from narrow to wide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// One request and its retries.
    Prompt,
    /// One client's requests that continue one cached prefix.
    Conversation,
    /// All clients' requests that continue one cached prefix.
    Prefix,
    /// One client's requests of one shape for one model.
    Class,
    Client,
    Model,
    Endpoint,
}

impl Signature {
    /// The scopes that include the request, with their keys.
    pub(super) fn keys(&self) -> impl Iterator<Item = (Scope, u64)> {
        Scope::ALL.into_iter().filter_map(move |scope| Some((scope, scope.key(self)?)))
    }
}

impl Scope {
    /// Replicas exchange scopes by position, so the order is fixed.
    pub(super) const ALL: [Self; 7] = [
        Self::Prompt,
        Self::Conversation,
        Self::Prefix,
        Self::Class,
        Self::Client,
        Self::Model,
        Self::Endpoint,
    ];

    /// A hash of what the scope's requests share; `None` if the request is in no such scope.
    pub(super) fn key(self, signature: &Signature) -> Option<u64> {
        let &Signature { prompt, prefix, client, model, shape } = signature;
        let shared = match self {
            Self::Prompt => [client, model, prompt],
            Self::Conversation => [client, model, prefix?],
            Self::Prefix => [0, model, prefix?],
            Self::Class => [client, model, shape],
            Self::Client => [client, 0, 0],
            Self::Model => [0, model, 0],
            Self::Endpoint => [0, 0, 0],
        };
        Some(shared.into_iter().fold(mix(self as u64 + 1), |key, part| mix(key ^ part)))
    }

    /// What must differ between two failures for both to count in this scope. Otherwise a narrower
    /// scope explains them. `None` if there is no narrower one.
    pub(super) fn source(self, signature: &Signature) -> Option<u64> {
        match self {
            Self::Prompt | Self::Conversation => None,
            Self::Class => Some(signature.prefix.unwrap_or(signature.prompt)),
            Self::Client => Some(signature.model),
            Self::Prefix | Self::Model | Self::Endpoint => Some(signature.client),
        }
    }

    /// Whether the scope has requests with unrelated prompts.
    pub(super) fn is_wide(self) -> bool {
        self >= Self::Class
    }

    /// The scope's requests, for operators.
    pub(super) fn requests(self) -> &'static str {
        match self {
            Self::Prompt => "this request",
            Self::Conversation => "this conversation",
            Self::Prefix => "requests with this prefix",
            Self::Class => "one client's requests of one model and size",
            Self::Client => "one client's requests",
            Self::Model => "requests for one model",
            Self::Endpoint => "requests of several clients",
        }
    }
}
