/** Data of the API about a bucket. Times are in ms since 1970, sizes in bytes. */

import type { Labels } from "../api/types";

export interface Block {
  id: string;
  /** Interval of downsampled data in ms; 0 for raw samples. */
  resolution: number;
  minTime: number;
  maxTime: number;
  /** How often the data have been compacted. */
  level: number;
  series: number;
  samples: number;
  bytes: number;
  /** The block that contains the same data and more. */
  replacedBy?: string;
  /** When the block was marked for deletion. */
  deletionTime?: number;
  noCompact?: boolean;
  noDownsample?: boolean;
}

/** The blocks with the same external labels. */
export interface Stream {
  labels: Labels;
  blocks: Block[];
}

export interface Job {
  kind: "compact" | "downsample";
  labels: Labels;
  /** Resolution of the result in ms. */
  resolution: number;
  minTime: number;
  maxTime: number;
  inputs: string[];
  bytes: number;
  /** Bytes read so far. Unknown for the jobs of other compactors. */
  read?: number;
  /** The compactor that does the work. */
  owner: string;
}

/** A block that is not compacted until an operator acts. */
export interface Blocked {
  block: string;
  reason: string;
  /** Command that excludes the block, so that the others are compacted. */
  command: string;
  since?: number;
}

/** A number of blocks and their size. */
export interface Amount {
  blocks: number;
  bytes: number;
}

/** The work that a compactor has not begun yet. */
export interface Outlook {
  /** The first of the jobs that are due. */
  jobs: Job[];
  /** The inputs of all jobs that are due. */
  waiting: Amount;
  /** Blocks that are marked for deletion, and when the first one is deleted. */
  marked: Amount;
  nextDeletion: number | null;
  /** Blocks that reach the end of their retention within a week. */
  expiring: Amount;
}

export interface BucketOverview {
  /** Missing unless the service is a compactor. */
  next?: Outlook;
  /** Time of the last listing. Missing before the first one. */
  refreshedAt?: number;
  /** External label by which the streams are sorted. */
  label: string;
  /** Whether blocks can be marked on this page. */
  writable: boolean;
  streams: Stream[];
  jobs: Job[];
  blocked: Blocked[];
  /** Folders without a description: they are being uploaded or deleted. */
  unfinished: { id: string; bytes: number; modified: number }[];
  unreadable: { id: string; reason: string }[];
}

/** Everything about one block. */
export interface BlockDetails {
  /** The content of `meta.json`. */
  meta: unknown;
  files: { path: string; bytes: number }[];
  marks: { file: string; time: number; reason: string; details: string }[];
}
