//! Which profiles serve a request: the only one, the one that a header names, or one for each stage
//! of disaggregated serving.

use std::sync::Arc;

use super::{Candidate, Decider, NoEndpoint, PickContext};

/// How requests use the profiles of a configuration, which are named by their positions.
#[derive(Clone, Debug)]
pub enum Handler {
    /// There is one profile.
    Single,
    ByHeader(ByHeader),
    Disaggregated(Disaggregation),
}

/// A request header that names the profile.
#[derive(Clone, Debug)]
pub struct ByHeader {
    pub header: String,
    /// The names of the profiles, in their order.
    pub names: Vec<String>,
    /// For requests without the header.
    pub default: usize,
}

/// Endpoints of their own for the stages of a request: encoding images, reading the prompt
/// (prefill), and writing the answer (decode).
#[derive(Clone, Debug)]
pub struct Disaggregation {
    /// The plugin that says so.
    pub plugin_type: &'static str,
    pub name: String,
    pub decode: usize,
    pub prefill: Option<Stage>,
    pub encode: Option<Stage>,
    /// Picks for the prompt before the answer, so that the answer is written near by.
    pub prefill_first: bool,
}

/// The stages of a request that got endpoints of their own, and the plugin that says which may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SplitStages<'s> {
    pub plugin_type: &'static str,
    pub name: &'s str,
    pub encode: bool,
    pub prefill: bool,
}

/// A stage that may get an endpoint of its own.
#[derive(Clone, Debug)]
pub struct Stage {
    pub profile: usize,
    pub decider: Arc<dyn Decider>,
}

impl ByHeader {
    /// The profile that the request names; `None` if there is no such profile.
    pub(super) fn profile(&self, context: &PickContext<'_>) -> Option<usize> {
        match context.header(&self.header).map(str::trim) {
            None | Some("") => Some(self.default),
            Some(named) => self.names.iter().position(|name| name == named),
        }
    }
}

impl Disaggregation {
    /// Calls `run` for each profile that the request needs. A stage for which no endpoint is left
    /// is served by the one that writes the answer.
    pub(super) fn run(
        &self,
        context: &PickContext<'_>,
        mut run: impl FnMut(usize, &PickContext<'_>) -> Result<Candidate, NoEndpoint>,
    ) -> Result<usize, NoEndpoint> {
        let Self { decode, prefill, encode, prefill_first, .. } = self;
        if *prefill_first {
            let peer = prefill.as_ref().and_then(|stage| stage.run(context, &mut run));
            if let Some(encode) = encode {
                encode.run(context, &mut run);
            }
            run(*decode, &PickContext { peer, ..*context })?;
        } else {
            let peer = Some(run(*decode, context)?);
            for stage in [encode, prefill].into_iter().flatten() {
                stage.run(&PickContext { peer, ..*context }, &mut run);
            }
        }
        Ok(*decode)
    }
}

impl Stage {
    /// Picks by the stage's profile if it gets an endpoint of its own.
    fn run(
        &self,
        context: &PickContext<'_>,
        run: &mut impl FnMut(usize, &PickContext<'_>) -> Result<Candidate, NoEndpoint>,
    ) -> Option<Candidate> {
        if !self.decider.separates(context, context.peer) {
            return None;
        }
        run(self.profile, context).ok()
    }
}

/// A decider that always gives a stage an endpoint of its own.
pub fn always() -> Arc<dyn Decider> {
    Arc::new(Always)
}

#[derive(Debug)]
struct Always;

impl Decider for Always {
    fn separates(&self, _: &PickContext<'_>, _: Option<Candidate>) -> bool {
        true
    }
}

/// A stage of serving a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingStage {
    /// Turns images into embeddings.
    Encode,
    /// Reads the prompt.
    Prefill,
    /// Writes the answer.
    Decode,
}

/// Its value names the stages of an endpoint, such as `prefill-decode`.
pub const ROLE_LABEL: &str = "llm-d.ai/role";

/// An older name of `prefill-decode`.
pub const OLDER_ROLE: &str = "both";

impl ServingStage {
    /// Whether `candidate` serves this stage. One without a role does everything except reading prompts and
    /// encoding images for others.
    pub fn is_served_by(self, context: &PickContext<'_>, candidate: Candidate) -> bool {
        let Some(role) = context.label(candidate, ROLE_LABEL) else { return self == Self::Decode };
        let is_both = role == OLDER_ROLE && self != Self::Encode;
        is_both || role.split('-').any(|stage| stage == self.name())
    }

    /// As roles and configurations name it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Encode => "encode",
            Self::Prefill => "prefill",
            Self::Decode => "decode",
        }
    }
}
