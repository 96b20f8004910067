//! Replaces the generated parts of the manual.

use anyhow::Context;

pub(crate) const PATH: &str = "docs/reference/performance.md";

/// Replaces the text between the markers of `name` in the manual.
pub(crate) fn replace(name: &str, text: &str) -> anyhow::Result<()> {
    Ok(std::fs::write(PATH, replaced(&std::fs::read_to_string(PATH)?, name, text)?)?)
}

fn replaced(page: &str, name: &str, text: &str) -> anyhow::Result<String> {
    let begin = format!("<!--bench:{name}-->");
    let end = format!("<!--/bench:{name}-->");
    let (before, rest) = page.split_once(&begin).with_context(|| format!("{PATH} lacks {begin}"))?;
    let (_, after) = rest.split_once(&end).with_context(|| format!("{PATH} lacks {end}"))?;
    Ok(format!("{before}{begin}\n\n{text}\n\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::Name;

    #[test]
    fn the_manual_has_a_place_for_each_table() {
        let page = include_str!("../../../../docs/reference/performance.md");
        for name in Name::selected(&[]).map(|name| name.to_string()).chain(["machine".to_owned()]) {
            let twice = replaced(&replaced(page, &name, "old text").unwrap(), &name, "new text").unwrap();
            assert_eq!(twice, replaced(page, &name, "new text").unwrap());
            assert!(twice.contains("new text"));
        }
    }
}
