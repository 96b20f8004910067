//! Tests that the generated pages match the code. `UPDATE_DOCS=1` updates them (`./justw docs`).

use std::path::Path;
use std::process::Command;

#[test]
fn page_on_flags_is_up_to_date() {
    let output =
        Command::new(std::env::var("CARGO_BIN_EXE_farview").unwrap()).args(["docs", "flags"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let page = Path::new("../../docs/reference/flags.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(page, &output.stdout).unwrap();
    }
    let committed = std::fs::read(page).unwrap_or_default();
    assert!(committed == output.stdout, "docs/reference/flags.md is out of date: run `./justw docs`");
}
