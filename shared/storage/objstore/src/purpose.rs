//! Purposes of operations on a bucket.

/// Purpose of an operation, as reported in metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Finding the blocks of the bucket.
    Sync,
    /// Index headers.
    IndexHeader,
    /// Posting lists.
    Postings,
    /// Series of an index.
    Series,
    /// Chunks.
    Chunks,
    /// Uploading blocks.
    Upload,
    /// Merging and downsampling blocks.
    Compaction,
    /// The journal of receivers.
    Journal,
    /// Commands for users, such as `farview tools`.
    Tools,
}

impl Purpose {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Sync => "sync",
            Self::IndexHeader => "index_header",
            Self::Postings => "postings",
            Self::Series => "series",
            Self::Chunks => "chunks",
            Self::Upload => "upload",
            Self::Compaction => "compaction",
            Self::Journal => "journal",
            Self::Tools => "tools",
        }
    }
}
