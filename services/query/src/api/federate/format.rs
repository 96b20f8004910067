//! Chooses the format of `/federate` and the escaping of names by the header `Accept`, as Prometheus does.

use farview_model::labels::is_legacy_name;

const PROTOBUF: &str = "application/vnd.google.protobuf";

/// The way to write names that have other characters than letters, digits, `_` and `:`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Escaping {
    None,
    Underscores,
    Dots,
    Values,
}

impl Escaping {
    const NAMES: [(Self, &str); 4] = [
        (Self::None, "allow-utf-8"),
        (Self::Underscores, "underscores"),
        (Self::Dots, "dots"),
        (Self::Values, "values"),
    ];

    /// Escapes the name of a metric.
    pub(super) fn apply(self, name: &str) -> String {
        if self == Self::None || is_legacy_name(&name.replace(':', "_")) {
            return name.to_owned();
        }
        let mut escaped = if self == Self::Values { "U__" } else { "" }.to_owned();
        for (at, one) in name.char_indices() {
            match self {
                Self::Dots | Self::Values if one == '_' => escaped += "__",
                Self::Dots if one == '.' => escaped += "_dot_",
                _ if one.is_ascii_alphabetic() || one == ':' || one.is_ascii_digit() && at > 0 => escaped.push(one),
                Self::Dots => escaped += "__",
                Self::Values => escaped += &format!("_{:x}_", u32::from(one)),
                Self::None | Self::Underscores => escaped.push('_'),
            }
        }
        escaped
    }

    /// Escapes the name of a label, in which a colon needs escaping too.
    pub(super) fn of_label(self, name: &str) -> String {
        if self == Self::None { name.to_owned() } else { self.apply(name).replace(':', "_") }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Format {
    pub(super) is_protobuf: bool,
    pub(super) escaping: Escaping,
}

impl Format {
    /// Returns the known format with the highest quality.
    pub(super) fn negotiate(accept: &str) -> Self {
        let parameter = |offer: &str, wanted: &str| {
            let mut all = offer.split(';').filter_map(|part| part.split_once('='));
            all.find(|(name, _)| name.trim() == wanted).map(|(_, value)| value.trim().trim_matches('"').to_owned())
        };
        let quality = |offer: &str| parameter(offer, "q").and_then(|text| text.parse::<f32>().ok()).unwrap_or(1.0);
        let mut offers: Vec<&str> = accept.split(',').map(str::trim).collect();
        offers.sort_by(|a, b| quality(b).total_cmp(&quality(a)));
        let mut format = Self { is_protobuf: false, escaping: Escaping::Underscores };
        for offer in offers {
            let wanted = parameter(offer, "escaping");
            let known = Escaping::NAMES.into_iter().find(|(_, name)| wanted.as_deref() == Some(name));
            format.escaping = known.map_or(format.escaping, |(escaping, _)| escaping);
            format.is_protobuf =
                offer.starts_with(PROTOBUF) && parameter(offer, "encoding").as_deref() == Some("delimited");
            if format.is_protobuf || offer.starts_with("text/plain") {
                break;
            }
        }
        format
    }

    pub(super) fn content_type(self) -> String {
        let escaping = Escaping::NAMES.into_iter().find(|(one, _)| *one == self.escaping).map_or("", |(_, name)| name);
        match self.is_protobuf {
            true => {
                format!("{PROTOBUF}; proto=io.prometheus.client.MetricFamily; encoding=delimited; escaping={escaping}")
            }
            false => format!("text/plain; version=0.0.4; charset=utf-8; escaping={escaping}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_known_offer_decides() {
        let protobuf = format!("{PROTOBUF};proto=io.prometheus.client.MetricFamily;encoding=delimited");
        for (accept, is_protobuf, escaping) in [
            (String::new(), false, Escaping::Underscores),
            (
                "application/openmetrics-text;escaping=allow-utf-8;q=0.5,text/plain;version=0.0.4;q=0.2".to_owned(),
                false,
                Escaping::None,
            ),
            (format!("text/plain;q=0.3, {protobuf};escaping=dots;q=0.6"), true, Escaping::Dots),
            (format!("text/plain, {protobuf};q=0.6"), false, Escaping::Underscores),
        ] {
            assert_eq!(Format::negotiate(&accept), Format { is_protobuf, escaping }, "{accept}");
        }
    }

    #[test]
    fn only_names_that_need_it_are_escaped() {
        let all = |name| Escaping::NAMES.map(|(escaping, _)| escaping.apply(name));
        assert_eq!(all("a.b_é"), ["a.b_é", "a_b__", "a_dot_b____", "U__a_2e_b___e9_"]);
        assert_eq!(all("job:up_1"), ["job:up_1"; 4]);
    }
}
