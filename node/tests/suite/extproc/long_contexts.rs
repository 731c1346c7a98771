//! A conversation of a million tokens in a cluster of two replicas. `MORE` and `END` are a
//! message's end-of-stream flag.

use bytes::Bytes;

use super::*;

const BLOCK_BYTES: usize = 256;

/// The blocks of a million tokens.
const MILLION: u32 = 15_625;

/// Sends a prompt of `blocks` blocks in chunks, as Envoy does, and then an empty response. Returns
/// the picked endpoint.
async fn turn(picker: &Picker, blocks: u32) -> String {
    let prompt = "x".repeat(blocks as usize * BLOCK_BYTES);
    let mut body = Bytes::from(format!(r#"{{"model":"m","prompt":"{prompt}"}}"#));
    let gateway = picker.gateway().await;
    let mut stream = gateway.send([request_headers(&[ID], MORE)]);
    while body.len() > 1 << 16 {
        stream.send(request_body(body.split_to(1 << 16), MORE));
    }
    stream.send(request_body(body, END));
    let destination = replies::destination(&stream.reply().await).unwrap().to_owned();
    while !replies::chunk(&stream.reply().await).unwrap().end_of_stream {}
    stream.send(response_headers(&[OK], END));
    stream.drain().await;
    destination
}

#[tokio::test]
async fn the_turns_of_a_million_token_conversation_go_to_one_endpoint_through_any_replica() {
    let endpoints = &["192.168.1.2:8000", "192.168.1.3:8000", "192.168.1.4:8000"];
    let setup = Setup { endpoints, plugins: &["cost-scorer"], ..Setup::default() };
    let replicas: [Picker; 2] = start_cluster(setup).await;
    let mut picked = Vec::new();
    for (replica, blocks) in [(0, MILLION), (0, MILLION + 20), (1, MILLION + 40)] {
        picked.push(turn(&replicas[replica], blocks).await);
        for replica in &replicas {
            replica.metric_becomes("llm_d_epp_prefix_indexer_size", &[], blocks.into()).await;
        }
    }
    assert!(picked.iter().all(|endpoint| *endpoint == picked[0]), "{picked:?}");
}
