//! Values that must not be shown: passwords, tokens, and inline configuration that may contain them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize, Serializer};

/// The text shown instead of a secret, as in Prometheus.
pub const REDACTED: &str = "<secret>";

/// A string that is only accessible through [`Secret::expose`].
///
/// `Debug`, `Display` and `Serialize` all output [`REDACTED`], so that logs, status pages and panic messages cannot
/// contain the secret. Flags of this type are also redacted in [`crate::Effective`].
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Wraps a secret.
    pub fn new(value: impl Into<String>) -> Self {
        Self(value.into())
    }

    /// Returns the secret in plain text.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns whether the secret is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(REDACTED)
    }
}

impl FromStr for Secret {
    type Err = std::convert::Infallible;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        Ok(Self(s.to_owned()))
    }
}

/// Parts of the names of URL parameters whose values are secrets.
const SECRET_PARAMETERS: [&str; 6] = ["key", "password", "secret", "sig", "token", "credential"];

/// Redacts the password in every `user:password@host` in `text`, with or without a scheme, and secrets in the parameters of URLs.
///
/// The text does not have to be a URL: values of flags can be lists or other texts that contain one. A password may have any character.
pub fn redact_url(text: &str) -> String {
    text.split("://").map(|part| redact_parameters(&redact_password(part))).collect::<Vec<_>>().join("://")
}

fn redact_password(text: &str) -> String {
    let authority = text.split('/').next().unwrap_or_default();
    // If no port follows the colon, the slash is a part of the password.
    let has_port =
        || authority.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok() || port.ends_with(']'));
    let end = authority.rfind('@').or_else(|| text.rfind('@').filter(|_| !has_port()));
    match end.and_then(|end| Some((text[..end].find(':')?, end))) {
        Some((colon, end)) => format!("{}{REDACTED}{}", &text[..=colon], &text[end..]),
        None => text.to_owned(),
    }
}

fn redact_parameters(text: &str) -> String {
    let Some((path, parameters)) = text.split_once('?') else { return text.to_owned() };
    let is_secret = |name: &str| SECRET_PARAMETERS.iter().any(|word| name.to_lowercase().contains(word));
    let redact = |parameter: &str| match parameter.split_once('=').filter(|(name, _)| is_secret(name)) {
        Some((name, value)) => format!("{name}={REDACTED}{}", &value[value.find([' ', ')']).unwrap_or(value.len())..]),
        None => parameter.to_owned(),
    };
    format!("{path}?{}", parameters.split('&').map(redact).collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted_in_all_formats() {
        let secret = Secret::new("hunter2");
        assert_eq!(format!("{secret} {secret:?} {secret:#?}"), "<secret> <secret> <secret>");
        assert_eq!(serde_json::to_string(&secret).unwrap(), "\"<secret>\"");
        assert_eq!(secret.expose(), "hunter2");
    }

    #[test]
    fn passwords_in_urls_are_redacted() {
        let cases = [
            ("http://localhost:9090/x", "http://localhost:9090/x"),
            ("http://me:pw@localhost:9090", "http://me:<secret>@localhost:9090"),
            ("http://me:p@w@h/a?b=c@d", "http://me:<secret>@h/a?b=c@d"),
            ("http://me@h", "http://me@h"),
            ("a=http://u:p@h,b=https://v:q@i", "a=http://u:<secret>@h,b=https://v:<secret>@i"),
            ("dns+store:10901", "dns+store:10901"),
            ("me:pw@h:1", "me:<secret>@h:1"),
            ("dns+https://me:a,b #?c@h/x", "dns+https://me:<secret>@h/x"),
            ("http://me:a/b@h", "http://me:<secret>@h"),
            ("http://h:80/a@b", "http://h:80/a@b"),
            ("url (http://h/w?db=1&Api_Key=abc) fails", "url (http://h/w?db=1&Api_Key=<secret>) fails"),
        ];
        for (text, expected) in cases {
            assert_eq!(redact_url(text), expected);
        }
    }
}
