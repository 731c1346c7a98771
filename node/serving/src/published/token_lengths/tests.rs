//! Tests of the token estimator.

use std::{cell::Cell, time::Duration};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    static NOW: Cell<Instant> = Cell::new(convoy_runtime::clock::now());
}

/// Advances the simulated time, and returns it.
fn tick(time: Duration) -> Instant {
    NOW.set(NOW.get() + time);
    NOW.get()
}

fn length(text: &str) -> TextLength {
    let mut length = TextLength::default();
    length.add(PieceSource { prompt: 0, is_text: true }, text.as_bytes());
    length
}

fn english() -> TextLength {
    length(&"Hello, world. ".repeat(200))
}

fn chinese() -> TextLength {
    length(&"人工智能".repeat(200))
}

#[track_caller]
fn check(lengths: &TokenLengths, model: &str, length: TextLength, expected: f64) {
    let tokens = f64::from(lengths.tokens(model, length, 0));
    assert!((tokens / expected - 1.0).abs() < 0.03, "{tokens} instead of {expected}");
}

#[test]
fn a_piece_is_counted_by_its_bytes() {
    let mut length = length(&"aé".repeat(1000));
    length.add(PieceSource { prompt: 0, is_text: false }, &[255; 8]);
    let expected = TextLength { ascii_bytes: 1000, other_bytes: 2000, placeholder_bytes: 8 };
    assert_eq!(length, expected);
    assert_eq!(length.bytes(), 3008);
}

#[test]
fn the_prior_is_four_bytes_per_token() {
    let lengths = TokenLengths::default();
    check(&lengths, "m", english(), 700.0);
    check(&lengths, "m", chinese(), 600.0);
    assert!((lengths.bytes_per_token() - 4.0).abs() < 1e-9);
}

#[test]
fn each_language_of_each_model_has_its_length() {
    let lengths = TokenLengths::default();
    for _ in 0..200 {
        lengths.observe("small", english(), 560, tick(SECOND));
        lengths.observe("small", chinese(), 1600, tick(SECOND));
        lengths.observe("large", chinese(), 500, tick(SECOND));
    }
    check(&lengths, "small", english(), 560.0);
    check(&lengths, "small", chinese(), 1600.0);
    check(&lengths, "large", chinese(), 500.0);
    let mixed = TextLength { other_bytes: 2400, ..english() };
    check(&lengths, "small", mixed, 560.0 + 1600.0);
    let mean = (2800.0 + 2400.0 + 2400.0) / (560.0 + 1600.0 + 500.0);
    let found = lengths.bytes_per_token();
    assert!((found / mean - 1.0).abs() <= 0.06, "{found} instead of {mean}");
}

#[test]
fn unhashed_text_is_extrapolated() {
    let lengths = TokenLengths::default();
    assert_eq!(lengths.tokens("m", english(), 0), 700);
    assert_eq!(lengths.tokens("m", english(), 5600), 2100);
    assert_eq!(lengths.tokens("m", TextLength::default(), 0), 0);
}

#[test]
fn recent_observations_weigh_more() {
    let lengths = TokenLengths::default();
    let large = TextLength { ascii_bytes: 100_000, ..TextLength::default() };
    for _ in 0..1000 {
        lengths.observe("m", large, 25_000, tick(SECOND));
    }
    for _ in 0..1000 {
        lengths.observe("m", large, 50_000, tick(SECOND));
    }
    check(&lengths, "m", large, 50_000.0);
}

#[test]
fn short_prompts_and_implausible_counts_are_ignored() {
    let lengths = TokenLengths::default();
    for _ in 0..100 {
        lengths.observe("m", length("Hello"), 30, tick(SECOND));
        lengths.observe("m", english(), 20, tick(SECOND));
        lengths.observe("m", english(), 1_000_000, tick(SECOND));
    }
    check(&lengths, "m", english(), 700.0);
    assert_eq!(lengths.to_gossip(), []);
}

#[test]
fn models_beyond_the_limit_share_their_rates() {
    let lengths = TokenLengths::default();
    for number in 0..10_000 {
        lengths.observe(&format!("model-{number}"), english(), 560, tick(SECOND));
    }
    assert_eq!(lengths.to_gossip().len(), MODELS_MAX + 2);
    check(&lengths, "model-9999", english(), 560.0);
    check(&lengths, "another", english(), 560.0);
}

#[test]
fn replicas_share_their_sums_and_ignore_invalid_ones() {
    let (one, other) = (TokenLengths::default(), TokenLengths::default());
    for _ in 0..200 {
        one.observe("m", chinese(), 1600, tick(SECOND));
    }
    // Receiving the sums again replaces them rather than adding to them.
    other.receive(7, one.to_gossip());
    other.receive(7, one.to_gossip());
    check(&other, "m", chinese(), 1600.0);
    assert_eq!(other.to_gossip(), [], "received sums are not gossiped on");
    for sums in
        [vec![], vec![1.0; 4], vec![f64::NAN; 5], vec![-1.0; 5], vec![0.0, 9.0, 0.0, 0.0, 0.0]]
    {
        other.receive(8, vec![TokenLengthStats { model: "m".to_owned(), sums }]);
    }
    check(&other, "m", chinese(), 1600.0);
    other.retain_replicas(|_| false);
    check(&other, "m", chinese(), 600.0);
}

#[test]
fn huge_prompts_neither_displace_the_others_nor_invalidate_the_gossip() {
    let (one, other) = (TokenLengths::default(), TokenLengths::default());
    let ascii = |ascii_bytes| TextLength { ascii_bytes, ..TextLength::default() };
    for _ in 0..80 {
        one.observe("m", ascii(100_000), 25_000, tick(SECOND));
    }
    one.observe("m", ascii(16_000_000), 5_000_000, tick(SECOND));
    check(&one, "m", ascii(100_000), 25_000.0);
    for _ in 0..100 {
        one.observe("m", ascii(40_000_000), 20_000_000, tick(SECOND));
    }
    other.receive(7, one.to_gossip());
    check(&other, "m", ascii(100_000), 50_000.0);
}

#[test]
fn token_ids_count_in_the_mix_but_teach_no_rate() {
    let lengths = TokenLengths::default();
    let ids = TextLength { placeholder_bytes: 40_000, ..TextLength::default() };
    for _ in 0..400 {
        lengths.observe("m", ids, 10_000, tick(SECOND / 4));
        lengths.observe("m", english(), 400, tick(SECOND / 4));
    }
    check(&lengths, "m", english(), 400.0);
    assert!(lengths.bytes_per_token() < 4.4, "{}", lengths.bytes_per_token());
}

#[test]
fn a_flood_in_one_language_leaves_the_rate_of_another_alone() {
    let lengths = TokenLengths::default();
    (0..100).for_each(|_| lengths.observe("m", english(), 560, tick(SECOND)));
    (0..2000).for_each(|_| lengths.observe("m", chinese(), 1600, tick(SECOND / 10)));
    check(&lengths, "m", english(), 560.0);
    check(&lengths, "m", chinese(), 1600.0);
}

#[test]
fn the_sums_of_version_0_1_are_understood() {
    let (lengths, sums) = (TokenLengths::default(), vec![7e6, 0.0, 0.0, 1e6, 0.0]);
    lengths.receive(7, vec![TokenLengthStats { model: "m".to_owned(), sums }]);
    check(&lengths, "m", english(), 400.0);
    assert!(lengths.is_settled() && lengths.bytes_per_token() > 6.8);
}

/// Prompts of 2 to 200 KB with one share of non-ASCII bytes, and one number of bytes per token.
struct Traffic {
    bytes: u64,
    other_percent: u64,
    bytes_per_token: u64,
}

impl Traffic {
    fn normal(random: &mut fastrand::Rng) -> Self {
        let other_percent = random.choice([0, 2, 85, 100]).unwrap();
        Self {
            bytes: 2000 * 10_u64.pow(random.u32(0..3)),
            other_percent,
            bytes_per_token: random.u64(2..=7),
        }
    }

    fn odd(random: &mut fastrand::Rng) -> Self {
        let bytes_per_token = random.choice([1, 1, 2, 9, 15, 15, 1000]).unwrap();
        Self { bytes: 1 << random.u32(0..27), other_percent: random.u64(0..=100), bytes_per_token }
    }

    fn length(&self) -> TextLength {
        let other_bytes = self.bytes * self.other_percent / 100;
        TextLength { ascii_bytes: self.bytes - other_bytes, other_bytes, placeholder_bytes: 0 }
    }

    fn send(&self, lengths: &TokenLengths, model: &str, requests: u32, within: Duration) {
        for _ in 0..requests {
            let tokens = self.bytes / self.bytes_per_token;
            lengths.observe(model, self.length(), tokens, tick(within / requests));
        }
    }

    /// The bytes per token of this traffic, and of the mix.
    fn estimates(&self, lengths: &TokenLengths) -> [f64; 2] {
        let tokens = f64::from(lengths.tokens("m", self.length(), 0));
        [float(self.bytes) / tokens, lengths.bytes_per_token()]
    }
}

#[test]
fn one_response_of_any_value_moves_settled_estimates_by_a_tenth_at_most() {
    for seed in 0..300 {
        let (lengths, mut random) = (TokenLengths::default(), fastrand::Rng::with_seed(seed));
        let normal = Traffic::normal(&mut random);
        normal.send(&lengths, "m", random.u32(25..80), SECOND * random.u32(0..600));
        assert!(lengths.is_settled(), "seed {seed}");
        let before = normal.estimates(&lengths);
        Traffic::odd(&mut random).send(&lengths, "m", 1, SECOND * random.u32(0..3600));
        for (before, after) in before.into_iter().zip(normal.estimates(&lengths)) {
            assert!((after / before - 1.0).abs() <= 0.1, "seed {seed}: {before} to {after}");
        }
    }
}

#[test]
fn a_minute_of_normal_traffic_corrects_any_history_here_and_on_an_idle_peer() {
    for seed in 0..100 {
        let (lengths, peer) = (TokenLengths::default(), TokenLengths::default());
        let mut random = fastrand::Rng::with_seed(seed);
        for lengths in [&lengths, &lengths, &lengths, &peer] {
            let model = random.choice(["m", "m", "other"]).unwrap();
            Traffic::odd(&mut random).send(lengths, model, 150, SECOND * random.u32(0..100));
        }
        let normal = Traffic::normal(&mut random);
        for _ in 0..2 {
            lengths.receive(7, peer.to_gossip());
            normal.send(&lengths, "m", 120, 30 * SECOND);
        }
        for estimate in normal.estimates(&lengths) {
            let error = estimate / float(normal.bytes_per_token) - 1.0;
            assert!(error.abs() <= 0.2, "seed {seed}: {error}");
        }
    }
}
