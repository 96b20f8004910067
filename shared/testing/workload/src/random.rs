//! Random numbers that are a function of a key, so that they can be drawn in any order.

/// A key. Equal keys give equal numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Random(pub(crate) u64);

/// The independent uses of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Use {
    Release,
    Name,
    Offset,
    Scrape,
    Requests,
    Durations,
    Cpu,
    Memory,
}

impl Random {
    /// Derives a key, with the finaliser of SplitMix64.
    pub(crate) fn at(self, index: i64) -> Self {
        let z = self.0.wrapping_add((index as u64).wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        Self(z ^ (z >> 31))
    }

    /// Derives the key of a use. It differs from the keys of all small indexes.
    pub(crate) fn of(self, purpose: Use) -> Self {
        self.at(i64::MIN + purpose as i64)
    }

    /// Returns a number from 0 up to, but not including, 1.
    pub(crate) fn unit(self) -> f64 {
        (self.0 >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns a number from 0 to 1 that changes by at most 1 within `period`. Both times are in ms.
    pub(crate) fn noise(self, t: i64, period: i64) -> f64 {
        let index = t.div_euclid(period);
        let part = t.rem_euclid(period) as f64 / period as f64;
        self.at(index).unit() * (1.0 - part) + self.at(index + 1).unit() * part
    }
}
