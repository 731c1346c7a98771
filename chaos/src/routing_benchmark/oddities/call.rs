//! What a client asks for, and how long it stays for the response.

use std::{iter, time::Duration};

use convoy_engine::{
    openai::StreamUsage,
    tokens::{TOKEN_BYTES, TokenChain, Tokens},
};

use super::{BLOCK_TOKENS, scenario::OddClient};
use crate::{
    routing_benchmark::{
        request::{self, Request},
        response::Response,
        server_fault::Failure,
    },
    simulation::gateway::MODEL,
};

/// A server that has hung never responds to what it got meanwhile, and those requests count as its
/// load until their clients give up.
const ODD_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that cancels a stream has read some of its tokens by then.
pub(super) const CANCEL_AFTER: Duration = Duration::from_millis(200);

pub(super) struct Call {
    model: &'static str,
    prompt: String,
    output_tokens: usize,
    choices: usize,
    /// `None` if the response is not streamed.
    usage: Option<StreamUsage>,
    /// How the request fails on any server.
    failure: Option<Failure>,
    /// The client disconnects if it has no token after this time.
    pub(super) timeout: Option<Duration>,
    /// The client disconnects this long after the first token.
    pub(super) cancels_after: Option<Duration>,
}

impl Call {
    /// A streaming request, whose response takes about a second.
    pub(super) fn ordinary(prompt: String, random: &mut fastrand::Rng) -> Self {
        Self {
            model: MODEL,
            prompt,
            output_tokens: random.usize(20..=60),
            choices: 1,
            usage: Some(StreamUsage::AtTheEnd),
            failure: None,
            timeout: None,
            cancels_after: None,
        }
    }

    /// A request of an odd client, all of whose prompts begin with `system_prompt`.
    pub(super) fn odd(client: OddClient, system_prompt: &str, random: &mut fastrand::Rng) -> Self {
        let call = Self::ordinary(system_prompt.to_owned() + &text(20, random), random);
        let timeout = Some(ODD_TIMEOUT);
        match client {
            OddClient::FailsEverywhere(failure) => Self { failure: Some(failure), timeout, ..call },
            OddClient::UnknownModel => {
                Self { model: "unknown", failure: Some(Failure::Status(404)), timeout, ..call }
            }
            OddClient::CancelsStreams | OddClient::AllCancelStreams => {
                Self { cancels_after: Some(CANCEL_AFTER), timeout, ..call }
            }
            OddClient::GivesUp => {
                Self { timeout: Some(Duration::from_millis(random.u64(1..10))), ..call }
            }
            OddClient::LongResponse => Self { output_tokens: 1000, usage: None, ..call },
            // No replica can know that these fill a batch until the next scrape, so they are short.
            OddClient::ManyChoices => {
                Self { choices: 16, output_tokens: 20, usage: Some(StreamUsage::Nowhere), ..call }
            }
            OddClient::Burst => Self { output_tokens: random.usize(120..=180), ..call },
        }
    }

    pub(super) fn request(&self) -> Request {
        let Self { model, prompt, choices, .. } = self;
        let options = match self.usage {
            None => "",
            Some(StreamUsage::Nowhere) => r#","stream":true"#,
            Some(_) => r#","stream":true,"stream_options":{"include_usage":true}"#,
        };
        let body = format!(r#"{{"model":"{model}","prompt":"{prompt}","n":{choices}{options}}}"#);
        let tokens = Tokens::of_text(prompt);
        let chain = TokenChain::new(&tokens, BLOCK_TOKENS, 0);
        let mut sequence = request::sequence(chain, tokens.len(), self.output_tokens);
        sequence.choices_requested = *choices;
        let response = Some(Response::new(&sequence, self.usage, self.failure));
        Request { body: body.into(), sequence, agent: None, response }
    }
}

/// Random text that needs no escaping in JSON.
pub(super) fn text(tokens: usize, random: &mut fastrand::Rng) -> String {
    iter::repeat_with(|| random.lowercase()).take(tokens * TOKEN_BYTES).collect()
}
