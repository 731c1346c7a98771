//! Tests of the token estimator.

use super::*;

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
        lengths.observe("small", english(), 560);
        lengths.observe("small", chinese(), 1600);
        lengths.observe("large", chinese(), 500);
    }
    check(&lengths, "small", english(), 560.0);
    check(&lengths, "small", chinese(), 1600.0);
    check(&lengths, "large", chinese(), 500.0);
    let mixed = TextLength { other_bytes: 2400, ..english() };
    check(&lengths, "small", mixed, 560.0 + 1600.0);
    let mean = (2800.0 + 2400.0 + 2400.0) / (560.0 + 1600.0 + 500.0);
    let found = lengths.bytes_per_token();
    assert!((found / mean - 1.0).abs() <= BYTES_PER_TOKEN_STEP, "{found} instead of {mean}");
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
        lengths.observe("m", large, 25_000);
    }
    for _ in 0..1000 {
        lengths.observe("m", large, 50_000);
    }
    check(&lengths, "m", large, 50_000.0);
}

#[test]
fn short_prompts_images_and_implausible_counts_are_ignored() {
    let lengths = TokenLengths::default();
    let with_image = TextLength { placeholder_bytes: 900, ..english() };
    for _ in 0..100 {
        lengths.observe("m", length("Hello"), 30);
        lengths.observe("m", with_image, 2000);
        lengths.observe("m", english(), 20);
        lengths.observe("m", english(), 1_000_000);
    }
    check(&lengths, "m", english(), 700.0);
    assert_eq!(lengths.to_gossip(), []);
}

#[test]
fn models_beyond_the_limit_share_their_rates() {
    let lengths = TokenLengths::default();
    for number in 0..10_000 {
        lengths.observe(&format!("model-{number}"), english(), 560);
    }
    assert_eq!(lengths.to_gossip().len(), MODELS_MAX + 1);
    check(&lengths, "model-9999", english(), 560.0);
    check(&lengths, "another", english(), 560.0);
}

#[test]
fn replicas_share_their_sums_and_ignore_invalid_ones() {
    let (one, other) = (TokenLengths::default(), TokenLengths::default());
    for _ in 0..200 {
        one.observe("m", chinese(), 1600);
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
        one.observe("m", ascii(100_000), 25_000);
    }
    one.observe("m", ascii(16_000_000), 5_000_000);
    check(&one, "m", ascii(100_000), 25_000.0);
    for _ in 0..100 {
        one.observe("m", ascii(40_000_000), 20_000_000);
    }
    other.receive(7, one.to_gossip());
    check(&other, "m", ascii(100_000), 50_000.0);
}
