//! Generates requests of remote write 1.0: targets with 2,000 series each, which are scraped every 15 s.

use farview_model::Labels;

/// Number of series of a target, and of samples in a request.
pub(crate) const TARGET_SERIES: usize = 2_000;
/// The scrape interval in ms.
pub(crate) const INTERVAL: i64 = 15_000;

fn varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn field(out: &mut Vec<u8>, number: u8, parts: &[&[u8]]) {
    out.push(number << 3 | 2);
    varint(out, parts.iter().map(|part| part.len() as u64).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

fn encode(labels: &Labels) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in labels.iter() {
        let mut label = Vec::new();
        field(&mut label, 1, &[name.as_bytes()]);
        field(&mut label, 2, &[value.as_bytes()]);
        field(&mut out, 1, &[&label]);
    }
    out
}

/// Returns a number that looks random (SplitMix64).
pub(crate) fn scramble(seed: u64) -> u64 {
    let mixed = seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}

/// Half of the series are constant, four tenths are counters with an uneven increase, and a tenth are random fractions.
fn value(series: u64, scrape: u64) -> f64 {
    let (own, noise) = (scramble(series), scramble(series << 20 | scrape));
    match series % 10 {
        0..5 => (own % 1_000) as f64,
        5..9 => (own % 100_000 + scrape * 50 + noise % 50) as f64,
        _ => (noise % 1_000_000) as f64 / 1e4,
    }
}

/// The labels that all targets have in common, for each series.
pub(crate) struct Load(Vec<Vec<u8>>);

impl Load {
    pub(crate) fn new() -> Self {
        let labels = |series: usize| {
            encode(&Labels::from_pairs([
                ("__name__", format!("service_operation_{}_total", series / 20)),
                ("code", format!("{}00", 2 + series % 4)),
                ("handler", format!("/api/v1/items/{}", series / 4 % 5)),
            ]))
        };
        Self((0..TARGET_SERIES).map(labels).collect())
    }

    /// Returns the compressed request with a scrape of a target, or with its first `series`. A series has eight labels.
    pub(crate) fn request(&self, target: usize, series: usize, scrape: usize, time: i64) -> anyhow::Result<Vec<u8>> {
        let own = encode(&Labels::from_pairs([
            ("instance", format!("10.1.{}.{}:8080", target / 250, target % 250)),
            ("job", format!("service-{}", target % 10)),
            ("namespace", format!("team-{}", target % 5)),
            ("node", format!("node-{}", target / 10)),
            ("pod", format!("service-{}-7d9f8b6c5-{:05x}", target % 10, target)),
        ]));
        let (mut out, mut sample, mut in_series) = (Vec::new(), Vec::new(), Vec::new());
        for (number, labels) in self.0.iter().take(series).enumerate() {
            sample.clear();
            in_series.clear();
            sample.push(1 << 3 | 1);
            sample.extend(value((target * TARGET_SERIES + number) as u64, scrape as u64).to_le_bytes());
            sample.push(2 << 3);
            varint(&mut sample, time as u64);
            field(&mut in_series, 2, &[&sample]);
            field(&mut out, 1, &[labels, &own, &in_series]);
        }
        Ok(snap::raw::Encoder::new().compress_vec(&out)?)
    }
}
