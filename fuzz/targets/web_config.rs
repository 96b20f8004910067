//! Parses the web configuration: TLS, headers, users and rate limit.
#![no_main]

#[allow(dead_code)]
#[path = "../../shared/process/bootstrap/src/http/web_config/document.rs"]
mod document;

use document::Settings;
use libfuzzer_sys::fuzz_target;
use std::path::Path;

fuzz_target!(|text: &str| {
    if let Ok(Settings { tls, headers, users, rate_limit: _ }) = Settings::parse(text, Path::new("folder/web.yml")) {
        assert!(headers.iter().all(|(name, _)| name.as_str().contains('-')));
        let _ = (format!("{tls:?}"), format!("{users:?}"));
    }
});
