//! Loads as replicas send them to each other.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_picking::endpoints::{Load, LoraAdapters, PromptWork, ReadingReport, Sample, Tally};
use convoy_proto::replica::{Engine, Loads, Lora, Readings};

/// Why a frame was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Garbled {
    #[error("it is not a gossip frame")]
    Unreadable,
    #[error("parallel lists have different lengths")]
    Ragged,
    #[error("it refers to an endpoint that it did not list")]
    Unlisted,
    #[error("it lists more endpoints than any pool has")]
    TooMany,
}

/// Whether two loads agree in what seldom changes.
pub(super) fn same_engine(a: &Load, b: &Load) -> bool {
    let bits = |start: Option<f64>| start.map(f64::to_bits);
    a.cache_block_tokens == b.cache_block_tokens
        && a.cache_blocks == b.cache_blocks
        && bits(a.process_start_s) == bits(b.process_start_s)
        && a.lora == b.lora
        && a.is_asleep == b.is_asleep
}

pub(super) fn engine(index: u32, load: &Load) -> Engine {
    let lora = |lora: &Arc<LoraAdapters>| {
        let LoraAdapters { running, waiting, adapters_max, base_model } = LoraAdapters::clone(lora);
        Lora { running, waiting, adapters_max, base_model }
    };
    Engine {
        place: index,
        cache_block_tokens: load.cache_block_tokens,
        cache_blocks: load.cache_blocks,
        process_start_s: load.process_start_s,
        lora: load.lora.as_ref().map(lora),
        is_asleep: load.is_asleep,
    }
}

/// A load with only the values of `engine`.
pub(super) fn of_engine(engine: Engine) -> Load {
    let lora = |Lora { running, waiting, adapters_max, base_model }| {
        Arc::new(LoraAdapters { running, waiting, adapters_max, base_model })
    };
    Load {
        cache_block_tokens: engine.cache_block_tokens,
        cache_blocks: engine.cache_blocks,
        process_start_s: engine.process_start_s,
        lora: engine.lora.map(lora),
        is_asleep: engine.is_asleep,
        ..Load::default()
    }
}

/// Adds a sample to `loads`. `counted` is what all replicas had counted when the scrape began: one sum, since a tally of
/// each replica beside each load would take most of the bytes.
pub(super) fn add(loads: &mut Loads, index: u32, sample: &Sample, counted: Tally, now: Instant) {
    let load = &sample.load;
    loads.place.push(index);
    loads.age_ms.push(age_ms(sample.sampled_at, now));
    loads.counted.push(counted.bits());
    loads.waiting_requests.push(encode(load.waiting_requests));
    loads.running_requests.push(encode(load.running_requests));
    let kv = load.kv_used_ratio.map(|ratio| whole(ratio * MILLION));
    loads.kv_used_millionths.push(u32::try_from(encode(kv)).unwrap_or(u32::MAX));
    // The counter is needed only to detect restarts of engines that do not export their start time.
    let tokens = load.lifetime_tokens.filter(|_| load.process_start_s.is_none());
    loads.lifetime_tokens.push(encode(tokens.map(whole)));
}

const MILLION: f64 = 1e6;

/// One load in a frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct GossipedLoad {
    /// The endpoint's index at the sender.
    pub(super) theirs: u32,
    pub(super) age: Duration,
    pub(super) counted: Tally,
    waiting_requests: Option<u32>,
    running_requests: Option<u32>,
    kv_used_ratio: Option<f64>,
    lifetime_tokens: Option<f64>,
}

impl GossipedLoad {
    /// The whole load, with the last values of `engine`.
    pub(super) fn load(&self, engine: &Load) -> Load {
        let Self { waiting_requests, running_requests, kv_used_ratio, lifetime_tokens, .. } = *self;
        Load {
            waiting_requests,
            running_requests,
            kv_used_ratio,
            lifetime_tokens,
            ..Load::clone(engine)
        }
    }
}

/// The loads of a frame, one by one.
pub(super) fn loads(loads: &Loads) -> Result<impl Iterator<Item = GossipedLoad> + '_, Garbled> {
    let Loads { place, age_ms, counted, waiting_requests, running_requests, .. } = loads;
    let (kv, tokens) = (&loads.kv_used_millionths, &loads.lifetime_tokens);
    let counts = [counted, waiting_requests, running_requests, tokens].map(Vec::len);
    let alike =
        counts.iter().chain([&age_ms.len(), &kv.len()]).all(|&length| length == place.len());
    if !alike {
        return Err(Garbled::Ragged);
    }
    let first = place.iter().zip(age_ms).zip(counted);
    let second = waiting_requests.iter().zip(running_requests).zip(kv).zip(tokens);
    Ok(first.zip(second).map(
        |(((&place, &age_ms), &counted), (((waiting, running), &kv), &tokens))| {
            let requests =
                |count| decode(count).map(|count| u32::try_from(count).unwrap_or(u32::MAX));
            GossipedLoad {
                theirs: place,
                age: Duration::from_millis(age_ms.into()),
                counted: Tally::from_bits(counted),
                waiting_requests: requests(*waiting),
                running_requests: requests(*running),
                kv_used_ratio: decode(kv.into())
                    .map(|millionths| (float(millionths) / MILLION).min(1.0)),
                lifetime_tokens: decode(tokens).map(float),
            }
        },
    ))
}

/// Adds what this replica has sent to an endpoint, and what is unread of it.
pub(super) fn add_reading(readings: &mut Readings, index: u32, report: &ReadingReport) {
    let ReadingReport { unread, sent, .. } = *report;
    readings.place.push(index);
    readings.unread_prompts.push(unread.prompts);
    readings.unread_tokens.push(unread.tokens);
    readings.unread_kilopairs.push(unread.kilopairs);
    readings.sent_prompts.push(sent.prompts);
    readings.sent_tokens.push(sent.tokens);
    readings.sent_kilopairs.push(sent.kilopairs);
    readings.unseen_us.push(report.unseen_us);
    readings.answers_us.push(report.answers_us);
    readings.answers_tokens.push(report.answers_tokens);
    readings.held_tokens.push(report.held_tokens);
}

/// The reports of a frame, each with the endpoint's index at the sender.
pub(super) fn readings(
    readings: &Readings,
) -> Result<impl Iterator<Item = (u32, ReadingReport)> + '_, Garbled> {
    let Readings { place, unread_prompts, unread_tokens, unread_kilopairs, .. } = readings;
    let Readings { sent_prompts, sent_tokens, sent_kilopairs, .. } = readings;
    let Readings { unseen_us, answers_us, answers_tokens, held_tokens, .. } = readings;
    let columns = [
        [unread_prompts, unread_tokens, unread_kilopairs, unseen_us, answers_us],
        [sent_prompts, sent_tokens, sent_kilopairs, answers_tokens, held_tokens],
    ];
    if columns.iter().flatten().any(|column| column.len() != place.len()) {
        return Err(Garbled::Ragged);
    }
    Ok(place.iter().enumerate().map(move |(row, &theirs)| {
        let [first, second] =
            columns.map(|columns| columns.map(|column| column.get(row).copied().unwrap_or(0)));
        let [prompts, tokens, kilopairs, unseen_us, answers_us] = first;
        let unread = PromptWork { prompts, tokens, kilopairs };
        let [prompts, tokens, kilopairs, answers_tokens, held_tokens] = second;
        let sent = PromptWork { prompts, tokens, kilopairs };
        let report =
            ReadingReport { unread, sent, unseen_us, answers_us, answers_tokens, held_tokens };
        (theirs, report)
    }))
}

/// Whole milliseconds, rounded up: a load must not arrive younger than it is.
pub(super) fn age_ms(at: Instant, now: Instant) -> u32 {
    let age = now.saturating_duration_since(at).as_micros().div_ceil(1000);
    u32::try_from(age).unwrap_or(u32::MAX)
}

/// `None` becomes 0, and any other value one more than it is.
fn encode(count: Option<impl Into<u64>>) -> u64 {
    count.map_or(0, |count| count.into().saturating_add(1))
}

fn decode(encoded: u64) -> Option<u64> {
    encoded.checked_sub(1)
}

#[expect(clippy::cast_precision_loss, reason = "counts of tokens, and millionths, are below 2^52")]
fn float(count: u64) -> f64 {
    count as f64
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates, and turns NaN into 0"
)]
fn whole(number: f64) -> u64 {
    number.round() as u64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_load() -> impl Strategy<Value = Load> {
        let counts = (any::<Option<u32>>(), any::<Option<u32>>(), any::<Option<u32>>());
        let ratios = (prop::option::of(0..=1_000_000_u32), prop::option::of(0..1_u64 << 50));
        (counts, ratios, any::<Option<u32>>(), any::<bool>()).prop_map(
            |((waiting, running, blocks), (kv, tokens), started, has_lora)| Load {
                waiting_requests: waiting,
                running_requests: running,
                kv_used_ratio: kv.map(|kv| f64::from(kv) / MILLION),
                cache_blocks: blocks,
                cache_block_tokens: blocks,
                process_start_s: started.map(f64::from),
                lifetime_tokens: tokens.filter(|_| started.is_none()).map(float),
                is_asleep: has_lora,
                lora: has_lora.then(|| {
                    let running = vec!["a".to_owned(), "b".to_owned()];
                    let base_model = "m".to_owned();
                    Arc::new(LoraAdapters { running, waiting: vec![], adapters_max: 4, base_model })
                }),
            },
        )
    }

    proptest! {
        #[test]
        fn a_load_survives_the_wire(load in any_load(), age in 0..10_000_000_u64, counted: u64) {
            let now = convoy_system::clock::now() + Duration::from_hours(1);
            let age = Duration::from_micros(age);
            let sampled_at = now.checked_sub(age).unwrap();
            let sample = Sample { load, sampled_at, counted: Tally::default(), scraped_here: true };
            let (mut frame, counted) = (Loads::default(), Tally::from_bits(counted));
            add(&mut frame, 7, &sample, counted, now);
            let received: Vec<_> = loads(&frame).unwrap().collect();
            prop_assert_eq!(received.len(), 1);
            prop_assert_eq!((received[0].theirs, received[0].counted), (7, counted));
            prop_assert!(age <= received[0].age && received[0].age < age + Duration::from_millis(1));
            let engine = of_engine(engine(7, &sample.load));
            prop_assert!(same_engine(&engine, &sample.load));
            prop_assert_eq!(received[0].load(&engine), sample.load);
        }
    }

    #[test]
    fn lists_of_different_lengths_are_refused() {
        let ragged = Loads { place: vec![1], ..Loads::default() };
        assert_eq!(loads(&ragged).err(), Some(Garbled::Ragged));
    }
}
