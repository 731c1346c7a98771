//! The routing benchmark in real time: replays a trace through a real Envoy to pickers and model
//! servers that are already running. It works with any picker.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use convoy_eppctl::bench::{RecordedRequest, RecordedTraffic};
use convoy_harness::{
    body::ScriptedBody,
    client,
    conversations::{self, Usage},
    envoy::{Bootstrap, Envoy, EnvoyError, PickerTransport},
    load::open_loop,
};

use super::{parse_rate, traffic::Report};

/// The system under test. The doc comments are the help texts of the flags.
#[derive(Clone, Debug, clap::Args)]
pub struct Settings {
    /// The ext_proc port of a picker, without TLS; may be repeated
    #[arg(long = "picker", value_name = "IP:PORT", required = true)]
    pickers: Vec<SocketAddr>,
    /// A model server; may be repeated
    #[arg(long = "server", value_name = "IP:PORT", required = true)]
    servers: Vec<SocketAddr>,
    /// Replay the trace this many times faster than it was recorded
    #[arg(long, default_value_t = 1.0, value_parser = parse_rate)]
    speed: f64,
    /// The model that the requests name
    #[arg(long, default_value = "sim/llama")]
    model: String,
}

/// Replays `traffic` and waits for all responses.
pub async fn replay(traffic: RecordedTraffic, settings: &Settings) -> Result<Report, EnvoyError> {
    let bootstrap = Bootstrap { transport: PickerTransport::Plaintext, ..Bootstrap::default() };
    let envoy = Envoy::in_front_of(&settings.servers, bootstrap).await?;
    envoy.set_pickers(&settings.pickers).await?;
    let (gateway, traffic) = (envoy.address(), Arc::new(traffic));
    let schedule = traffic.requests().iter().cloned().map(|recorded| {
        let (traffic, model) = (Arc::clone(&traffic), settings.model.clone());
        let offset = recorded.at.div_f64(settings.speed);
        // The task generates the prompt, so that a long one does not delay the next request.
        (offset, async move { send(gateway, &model, traffic.prompt(&recorded), &recorded).await })
    });
    let mut report = Report::default();
    for served in open_loop(schedule).await {
        report.requests += 1;
        match served {
            Some((ttft, usage)) => {
                report.ttfts.push(ttft);
                report.prompt_tokens += usage.prompt;
                report.cached_tokens += usage.cached;
            }
            None => report.rejected += 1,
        }
    }

    Ok(report)
}

/// Sends one request. Returns its TTFT and usage, or `None` if it got no complete response.
async fn send(
    gateway: SocketAddr,
    model: &str,
    prompt: String,
    recorded: &RecordedRequest,
) -> Option<(Duration, Usage)> {
    let body = serde_json::json!({
        "model": model,
        "prompt": prompt,
        "max_tokens": recorded.output_tokens,
        "stream": true,
        "stream_options": { "include_usage": true },
    });
    let request = client::post("/v1/completions", ScriptedBody::full(body.to_string()));
    let completion = conversations::complete(gateway, request).await.ok()?;
    Some((completion.response.first_byte?, completion.usage().ok()?))
}
