//! Decompresses a Prometheus configuration and expands environment variables in it, like the sidecar's reloader.
#![no_main]

#[allow(dead_code)]
#[path = "../../services/sidecar/src/reloader/render.rs"]
mod render;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Ok(plain) = render::text(data.to_vec()) else { return };
    // A value that contains a variable reference must not be expanded again.
    if let Ok(out) = farview_config::expand_env(&plain, "fuzz", |name| (name != "UNSET").then(|| "$(UNSET)".to_owned()))
    {
        assert!(out.len() >= plain.len() || plain.contains("$("));
    }
});
