//! Decodes the index of a block: table of contents, symbols, posting lists and series.
#![no_main]

use bytes::Bytes;
use farview_model::{MatchOp, Matcher, TimeRange};
use farview_tsdb::index::{self, INDEX_HEAD_LEN, IndexVersion, PostingsOffsets, SeriesEntry, Symbols, TOC_LEN, Toc};
use libfuzzer_sys::fuzz_target;
use std::ops::Range;

fn part(file: &Bytes, range: Range<u64>) -> Option<Bytes> {
    let range = usize::try_from(range.start).ok()?..usize::try_from(range.end).ok()?;
    (range.start <= range.end && range.end <= file.len()).then(|| file.slice(range))
}

fn read(file: &Bytes) -> Option<()> {
    let version = IndexVersion::decode(file.get(..INDEX_HEAD_LEN)?).ok()?;
    let toc = Toc::decode(file.get(file.len().checked_sub(TOC_LEN)?..)?).ok()?;
    let symbols = Symbols::decode(part(file, toc.symbols_range())?, version).ok();
    if let Some(table) = part(file, toc.postings_table_range(file.len() as u64))
        && let Ok(table) = PostingsOffsets::decode(table, toc.postings_end())
    {
        let matcher = Matcher::new(MatchOp::Regex, "a", "b.*").ok()?;
        let mut lists = index::passing(&table, &matcher);
        lists.extend(index::failing(&table, &matcher));
        lists.extend(table.all());
        lists.extend(table.names().filter_map(|name| table.find(name, "b")));
        for list in lists {
            if let Some(list) = part(file, list).as_deref().and_then(|bytes| index::postings::decode(bytes).ok()) {
                assert_eq!(list.iter().count(), list.len());
            }
        }
    }
    let section = part(file, toc.series_range())?;
    let mut series = index::series::SeriesSection::new(&section, toc.series, version);
    let mut entry = SeriesEntry::default();
    while let Ok(Some(reference)) = series.next(&mut entry) {
        reference.offset(version);
        for (name, value) in entry.labels.iter() {
            if let Some(symbols) = &symbols {
                let _ = (symbols.get(name), symbols.get(value));
            }
        }
        assert!(entry.chunks.is_sorted_by_key(|chunk| chunk.mint));
        if let Some(bytes) = part(&section, reference.offset(version).saturating_sub(toc.series)..section.len() as u64)
        {
            let _ = index::series::decode(&bytes, TimeRange::new(0, 1_000), &mut entry);
        }
    }
    Some(())
}

fuzz_target!(|data: &[u8]| {
    read(&Bytes::copy_from_slice(data));
});
