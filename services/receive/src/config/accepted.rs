//! Flags of `thanos receive` that have no effect.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

/// The reason, the flags with a value, and the flags without one.
const FLAGS: &[(&str, &[&str], &[&str])] = &[
    (
        "each receiver writes whole requests to the bucket",
        &[
            "receive.hashrings-algorithm",
            "receive.artificial-max-delay",
            "receive.replica-header",
            "receive.replication-protocol",
            "receive.capnproto-address",
            "receive.grpc-compression",
            "receive.grpc-service-config",
            "receive.forward.async-workers",
            "receive-forward-timeout",
            "receive-forward-max-backoff",
        ],
        &[],
    ),
    (
        "the file is read every 2 seconds",
        &["receive.hashrings-file-refresh-interval", "receive.limits-config-reload-timer"],
        &[],
    ),
    ("stores serve the blocks, and the compactor deletes them", &["tsdb.retention", "tsdb.max-retention-bytes"], &[]),
    (
        "there is no local TSDB",
        &[
            "tsdb.min-block-duration",
            "tsdb.max-block-duration",
            "tsdb.out-of-order.cap-max",
            "tsdb.write-queue-size",
            "tsdb.head.expanded-postings-cache-size",
            "tsdb.block.expanded-postings-cache-size",
            "matcher-cache-size",
            "receive.lazy-retrieval-max-buffered-responses",
            "shipper.upload-concurrency",
            "shipper.meta-file-name",
            "enable-feature",
        ],
        &[
            "tsdb.wal-compression",
            "tsdb.no-lockfile",
            "tsdb.allow-overlapping-blocks",
            "tsdb.memory-snapshot-on-shutdown",
            "writer.intern",
            "shipper.ignore-unequal-block-size",
            "shipper.allow-out-of-order-uploads",
            "shipper.skip-corrupted-blocks",
            "shipper.upload-compacted",
        ],
    ),
    ("native histograms are always stored", &[], &["tsdb.enable-native-histograms"]),
];

#[derive(Debug)]
pub(super) struct AcceptedFlags;

impl Args for AcceptedFlags {
    fn augment_args(command: Command) -> Command {
        FLAGS.iter().fold(command, |command, (reason, with_value, switches)| {
            let flag = |name: &&'static str| {
                Arg::new(*name).long(*name).help(format!("Accepted for compatibility with Thanos: {reason}")).hide(true)
            };
            let command = command.args(with_value.iter().map(|name| flag(name).action(ArgAction::Append)));
            command.args(switches.iter().map(|name| flag(name).action(ArgAction::SetTrue)))
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for AcceptedFlags {
    fn from_arg_matches(_: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self)
    }

    fn update_from_arg_matches(&mut self, _: &ArgMatches) -> Result<(), clap::Error> {
        Ok(())
    }
}
