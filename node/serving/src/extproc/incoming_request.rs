//! The headers and the parsed body of a request, from its arrival until it is forwarded. A
//! `Scanner` parses the body incrementally, and keeps only what a pick needs. A subset is the list
//! of endpoints to which the gateway restricts a pick. An objective is a named priority, as in an
//! `InferenceObjective`.

use std::time::Duration;

use bytes::Bytes;
use convoy_config_syntax::parse_duration;
use convoy_formats::{Api, BodyEncoding, ScannedRequest, Scanner, UnparsedReason};
use convoy_picking::{
    config::ValidConfig,
    policies::Policies,
    scheduling::Subset,
    settings::{Parser, SessionLocation},
};
use convoy_proto::{
    admin::UnparsedPrompt,
    hot::{HeaderList, MetadataContext, MetadataError, RoutingMetadata},
};
use prost_types::{Value, value::Kind};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    names,
    picked_endpoint::PickedEndpoint,
    record::{RequestRecord, truncate_name},
    rejection::Rejection,
};
use crate::metrics::label_value;

/// Durations in headers are ignored if they are this long or longer.
const WAIT_HEADER_MAX: Duration = Duration::from_hours(24);

/// A request whose replies are outstanding.
#[derive(Debug)]
pub(super) struct IncomingRequest {
    pub(super) headers: HeaderList,
    pub(super) body: IncomingBody,
    /// Header bytes that count against the limit on buffered bytes.
    pub(super) headers_bytes: usize,
    pub(super) subset: Option<Subset>,
    /// Hash of the metadata that was parsed last.
    metadata_digest: Option<u64>,
    /// Whether later metadata is ignored.
    subset_is_frozen: bool,
    /// `None` until the pick.
    pub(super) picked: Option<PickedEndpoint>,
    /// Whether the request had no id and is forwarded with a generated one.
    pub(super) id_is_generated: bool,
    /// Whether the headers have been copied out of the read buffer.
    headers_detached: bool,
}

/// The parsing state of a request's body.
#[derive(Debug)]
pub(super) enum IncomingBody {
    None,
    /// Envoy withholds the body, or streams it after the pick. The pick then uses load only.
    Withheld,
    /// The client switches protocols (WebSocket), so the body has no end to wait for.
    Upgrade,
    Parsing(Box<Scanner>),
    Parsed(Box<ScannedRequest>),
    /// No configured parser handles the request's path.
    NoParser {
        path: String,
    },
}

impl IncomingRequest {
    /// Also records the request id, generating one if necessary.
    pub(super) fn new(
        headers: HeaderList,
        body: IncomingBody,
        record: &mut RequestRecord,
        random: &mut fastrand::Rng,
    ) -> Self {
        let id = headers.text(names::REQUEST_ID).unwrap_or_default();
        let id_is_generated = headers.get(names::REQUEST_ID).is_none_or(<[u8]>::is_empty);
        record.request_id =
            if id_is_generated { new_request_id(random) } else { truncate_name(id).to_owned() };
        record.has_body = !matches!(body, IncomingBody::None);
        Self {
            headers,
            body,
            headers_bytes: 0,
            subset: None,
            metadata_digest: None,
            subset_is_frozen: false,
            picked: None,
            id_is_generated,
            headers_detached: false,
        }
    }

    /// Copies the headers out of the read buffer, so that a waiting request does not pin it.
    pub(super) fn detach_headers(&mut self) {
        if !self.headers_detached {
            self.headers.detach();
            self.headers_detached = true;
        }
    }

    /// Reads the endpoint subset from `metadata`, if there is one. An error must fail the request,
    /// since unreadable metadata might have restricted it.
    pub(super) fn read_subset(&mut self, metadata: &MetadataContext) -> Result<(), MetadataError> {
        if metadata.is_empty() || self.subset_is_frozen {
            return Ok(());
        }
        // Envoy repeats the metadata in every message, and parsing a large subset each time would
        // dominate the cost of a request.
        let digest = xxh3_64(metadata.encoded());
        if self.metadata_digest.replace(digest) == Some(digest) {
            return Ok(());
        }
        if let Some(subset) = parse_subset(&metadata.read()?) {
            self.subset = Some(subset);
        }
        Ok(())
    }

    /// Ignores later metadata, and drops the subset unless it `restricts` the request.
    pub(super) fn freeze_subset(&mut self, restricts: bool) {
        self.subset_is_frozen = true;
        if !restricts {
            self.subset = None;
        }
    }

    /// Finishes parsing the body, which consists of `chunks`, and records the model and headers.
    pub(super) fn finish_parsing(
        &mut self,
        chunks: &[Bytes],
        record: &mut RequestRecord,
    ) -> Result<(), Rejection> {
        if let IncomingBody::NoParser { path } = &self.body {
            return Err(Rejection::NoParser { path: path.clone() });
        }
        if matches!(self.body, IncomingBody::Parsing(_))
            && let IncomingBody::Parsing(scanner) =
                std::mem::replace(&mut self.body, IncomingBody::None)
        {
            let mut request = scanner.finish(chunks).map_err(Rejection::BadBody)?;
            record.model = std::mem::take(&mut request.model.name);
            self.body = IncomingBody::Parsed(Box::new(request));
        }
        self.record_headers(record);
        Ok(())
    }

    /// Records the model rewrite and the fairness id from the headers.
    pub(super) fn record_headers(&self, record: &mut RequestRecord) {
        record.model_rewrite = self.model_rewrite().map(str::to_owned);
        let fairness_id = first_text(&self.headers, &names::FAIRNESS_ID);
        record.fairness_id = fairness_id.map(|id| label_value(id).to_owned());
    }

    /// Applies the operator's objectives and model rewrites to `record`. The objective comes from
    /// the header, or else from the model. An operator's rewrite overrides one in a header.
    ///
    /// Returns the objective in the header if it does not exist.
    pub(super) fn apply_policies(
        &self,
        policies: &Policies,
        config: &ValidConfig,
        random: &mut fastrand::Rng,
        record: &mut RequestRecord,
    ) -> Option<&str> {
        let model_objective = || config.model_objectives.get(&record.model).map(String::as_str);
        let requested = first_text(&self.headers, &names::OBJECTIVE);
        let objective = requested.or_else(model_objective);
        record.priority = policies.priority(objective, &record.model);
        if record.fairness_id.is_none() {
            let mut headers = config.fairness_headers.iter();
            let id = headers.find_map(|name| self.headers.text(name).filter(|id| !id.is_empty()));
            record.fairness_id = id.map(|id| label_value(id).to_owned());
        }
        let rewrite = policies.rewrite(&record.model, |below| random.u64(..below));
        if let Some((target, rewrite_name)) = rewrite
            && self.names_model()
        {
            record.model_rewrite = Some(target.to_owned());
            record.rewritten_by = Some(rewrite_name.to_owned());
        }
        requested.filter(|requested| !policies.has_objective(requested))
    }

    /// The model that a header requests in place of the body's.
    fn model_rewrite(&self) -> Option<&str> {
        if self.names_model() { first_text(&self.headers, &names::MODEL_REWRITE) } else { None }
    }

    /// Whether this API has a model field.
    fn names_model(&self) -> bool {
        self.scanned().is_none_or(|request| request.api.names_model())
    }

    /// The body with the target model and the option for usage; `None` if it is unchanged.
    pub(super) fn rewritten(
        &self,
        chunks: &[Bytes],
        record: &RequestRecord,
        config: &ValidConfig,
    ) -> Option<Vec<Bytes>> {
        let target = record.model_rewrite.as_deref().filter(|target| *target != record.model);
        self.scanned()?.rewrite(chunks, target, config.request_stream_usage)
    }

    /// The client's TTFT objective.
    pub(super) fn ttft_objective(&self) -> Option<Duration> {
        let millis = first_text(&self.headers, &names::SLO_TTFT_MS)?;
        let millis: f64 = millis.trim().parse().ok()?;
        Duration::try_from_secs_f64(millis * 1e-3).ok().filter(|within| *within < WAIT_HEADER_MAX)
    }

    /// The longest time that the client allows in the queue.
    pub(super) fn wait_max(&self) -> Option<Duration> {
        let limit = parse_duration(self.headers.text(names::WAIT_MAX)?.trim())?;
        (!limit.is_zero() && limit < WAIT_HEADER_MAX).then_some(limit)
    }

    /// Whether the request may go only to an endpoint that has part of its prompt cached.
    pub(super) fn wants_cached(&self) -> bool {
        let preferences = self.headers.text(names::PREFER).unwrap_or_default().split(',');
        let mut tokens = preferences.filter_map(|preference| preference.split(';').next());
        tokens.any(|token| token.trim().eq_ignore_ascii_case(names::IF_AVAILABLE))
    }

    /// The session id from the first of `sources` that the request has.
    pub(super) fn session_id(&self, sources: &[SessionLocation]) -> Option<&str> {
        self.session(sources).map(|(_, id)| id)
    }

    /// Whether the session id is that of a previous response.
    pub(super) fn continues_response(&self, sources: &[SessionLocation]) -> bool {
        matches!(self.session(sources), Some((SessionLocation::PreviousResponse, _)))
    }

    fn session<'p>(&self, sources: &'p [SessionLocation]) -> Option<(&'p SessionLocation, &str)> {
        let id = |source: &SessionLocation| match source {
            SessionLocation::Header(name) => self.headers.text(name),
            SessionLocation::Cookie(name) => {
                let cookies = self.headers.text("cookie")?.split(';');
                let mut pairs = cookies.filter_map(|cookie| cookie.trim().split_once('='));
                pairs.find(|(key, _)| key == name).map(|(_, value)| value)
            }
            SessionLocation::PreviousResponse => {
                self.scanned().map(|scanned| scanned.previous_response.as_str())
            }
        };
        let mut ids = sources.iter().filter_map(|source| Some((source, id(source)?.trim())));
        ids.find(|(_, id)| !id.is_empty())
    }

    pub(super) fn scanned(&self) -> Option<&ScannedRequest> {
        if let IncomingBody::Parsed(scanned) = &self.body { Some(scanned) } else { None }
    }

    /// Why the prompt is not used for the pick; `None` if it is used.
    pub(super) fn unparsed(&self) -> Option<UnparsedPrompt> {
        if matches!(self.body, IncomingBody::Withheld) {
            return Some(UnparsedPrompt::Body);
        }
        Some(match self.scanned()?.unparsed? {
            UnparsedReason::Path => UnparsedPrompt::Path,
            UnparsedReason::Encoding => UnparsedPrompt::Encoding,
            UnparsedReason::Syntax => UnparsedPrompt::Syntax,
            UnparsedReason::Prompt => UnparsedPrompt::Prompt,
        })
    }

    /// Whether the client asked for a streamed response.
    pub(super) fn wants_stream(&self) -> bool {
        matches!(self.body, IncomingBody::Upgrade)
            || self.scanned().is_some_and(|scanned| scanned.stream)
    }

    pub(super) fn path(&self) -> &str {
        path(&self.headers)
    }
}

impl IncomingBody {
    /// Chooses how to parse the body, based on the request's headers.
    pub(super) fn from_headers(headers: &HeaderList, parsers: &[Parser]) -> Self {
        let is_websocket = |to: &str| to.eq_ignore_ascii_case("websocket");
        if headers.text("upgrade").is_some_and(is_websocket) {
            return Self::Upgrade;
        }
        let path = path(headers);
        let api = Api::from_path(path);
        let required = parser_of(api);
        let handles = |parser: &&Parser| **parser == required || **parser == Parser::Passthrough;
        let api = match parsers.iter().find(handles) {
            Some(Parser::Passthrough) => Api::Passthrough,
            Some(_) => api,
            None => return Self::NoParser { path: path.to_owned() },
        };
        let content_type = headers.text("content-type").unwrap_or_default();
        // SGLang uses its own header.
        let encoding =
            first_text(headers, &["content-encoding", "x-body-compressed"]).unwrap_or_default();
        let declared = BodyEncoding::from_headers(content_type, encoding);
        Self::Parsing(Box::new(Scanner::with_encoding(api, declared)))
    }
}

/// The parser that must be configured for requests of `api`.
fn parser_of(api: Api) -> Parser {
    match api {
        Api::Completions
        | Api::Chat
        | Api::Embeddings
        | Api::Responses
        | Api::Conversations
        | Api::Images
        | Api::Pooling
        | Api::Scoring
        | Api::Tokenization
        | Api::Transcription => Parser::OpenAi,
        Api::Messages | Api::MessageTokens => Parser::Anthropic,
        Api::VllmGenerate => Parser::VllmHttp,
        Api::VllmGrpc | Api::VllmInference => Parser::VllmGrpc,
        Api::VertexChat | Api::VertexPredict => Parser::VertexAi,
        Api::Generate => Parser::SglangHttp,
        Api::Passthrough => Parser::Passthrough,
    }
}

/// Parses the gateway's subset hint. `None` means that any endpoint may be picked.
///
/// Gateways send a list, but a comma-separated string is also accepted. Values and list entries of
/// other types are ignored.
fn parse_subset(metadata: &RoutingMetadata) -> Option<Subset> {
    match metadata.subset_hint.as_ref()?.fields.get(names::SUBSET)?.kind.as_ref()? {
        Kind::ListValue(list) => Some(Subset::from_hint(list.values.iter().filter_map(as_text))),
        Kind::StringValue(text) => Some(Subset::from_hint(text.split(','))),
        Kind::NullValue(_) | Kind::NumberValue(_) | Kind::BoolValue(_) | Kind::StructValue(_) => {
            None
        }
    }
}

pub(super) fn as_text(value: &Value) -> Option<&str> {
    if let Some(Kind::StringValue(text)) = &value.kind { Some(text) } else { None }
}

pub(super) fn path(headers: &HeaderList) -> &str {
    let names = [":path", "x-original-path", "x-forwarded-path"];
    let mut paths = names.iter().filter_map(|name| headers.text(name));
    paths.find(|path| !path.is_empty()).unwrap_or_default()
}

fn first_text<'h>(headers: &'h HeaderList, names: &[&str]) -> Option<&'h str> {
    names.iter().find_map(|name| headers.text(name)).filter(|value| !value.is_empty())
}

/// A random UUID (RFC 9562, version 4).
fn new_request_id(random: &mut fastrand::Rng) -> String {
    let bits = (random.u128(..) & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{bits:032x}");
    let part = |range| hex.get(range).unwrap_or_default();
    [part(0..8), part(8..12), part(12..16), part(16..20), part(20..32)].join("-")
}

#[cfg(test)]
mod tests {
    use convoy_fake_envoy::messages::{END, request_body, with_metadata};
    use convoy_picking::config::ConfigSource;
    use convoy_runtime::clock;
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_request_without_an_objective_has_that_of_its_model() {
        let (request, mut record, mut random) = request_without_body();
        let mut policies = Policies::default();
        policies.add_objective("urgent".to_owned(), 5);
        let mut config = crate::fixture::config(&ConfigSource::BuiltIn);
        config.model_objectives = [("chat".to_owned(), "urgent".to_owned())].into();
        let mut priority = |model: &str| {
            model.clone_into(&mut record.model);
            request.apply_policies(&policies, &config, &mut random, &mut record);
            record.priority
        };
        assert_eq!((priority("chat"), priority("other")), (5, 0));
    }

    #[test]
    fn repeated_metadata_is_not_parsed_again() {
        let metadata_with = |endpoint: &str| {
            let (message, namespace) = (request_body("", END), "envoy.lb.subset_hint");
            let message = with_metadata(message, namespace, names::SUBSET, endpoint.into());
            convoy_proto::hot::decode(message.encode_to_vec().into()).unwrap().metadata
        };
        let (mut request, ..) = request_without_body();
        let are_parsed = ["10.0.0.1", "10.0.0.1", "10.0.0.2"].map(|endpoint| {
            request.read_subset(&metadata_with(endpoint)).unwrap();
            request.subset.take().is_some()
        });
        assert_eq!(are_parsed, [true, false, true]);
    }

    fn request_without_body() -> (IncomingRequest, RequestRecord, fastrand::Rng) {
        let mut record = RequestRecord::new(clock::now());
        let mut random = fastrand::Rng::with_seed(7);
        let headers = HeaderList::default();
        let request = IncomingRequest::new(headers, IncomingBody::None, &mut record, &mut random);
        (request, record, random)
    }

    #[test]
    fn a_generated_request_id_is_a_uuid_of_version_4() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..100 {
            let id = new_request_id(&mut random);
            assert_eq!(id.len(), 36, "{id}");
            assert_eq!(&id[14..15], "4", "{id}");
            assert!("89ab".contains(&id[19..20]), "{id}");
        }
    }
}
