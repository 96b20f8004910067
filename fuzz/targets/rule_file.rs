//! Parses a rule file with its expressions and templates, and expands a template.
#![no_main]

use farview_promql::parse::Options;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = farview_rules::parse_file(text, "rules.yml", &Options::all());
    let _ = farview_rules::Template::parse("t", text).map(|template| template.expand_fields(&[("Expr", "up")]));
});
