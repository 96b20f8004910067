/** Data types of the HTTP API. */

export type Labels = Record<string, string>;
export type Sample = [time: number, value: string];
/** `inclusive` tells which bounds belong to the bucket: 0 the upper, 1 the lower, 2 neither, 3 both. */
export type Bucket = [inclusive: number, lower: string, upper: string, count: string];

export interface Histogram {
  count: string;
  sum: string;
  buckets?: Bucket[];
}

export interface Series {
  metric: Labels;
  value?: Sample;
  values?: Sample[];
  histogram?: [number, Histogram];
  histograms?: [number, Histogram][];
}

/** Statistics of one endpoint for one query. */
export interface EndpointStats {
  endpointAddr: string;
  /** In seconds. */
  duration: number;
  bytesProcessed: number;
  series: number;
  chunks: number;
  samples: number;
  error?: string;
}

/** An endpoint that should have been queried and could not be. */
export interface MissingEndpoint {
  endpoint: string;
  labels: Labels;
  reason: string;
  /** Whether the endpoint has ever announced its labels. */
  known: boolean;
}

/** Data that no result contains, because an endpoint of this service or of a query service below it is down. */
export interface MissingData {
  component: string;
  endpoint: string;
  labels: Labels;
  /** Unix time in ms. */
  since: number;
  problem: string;
  /** Whether a replica returns the same data. */
  replicaAnswers: boolean;
  /** Whether another replica is up, even if it lacks some of the data. The UI derives this from the endpoints. */
  hasReplica?: boolean;
}

/** Times at which the result may lack data of an endpoint, in ms. */
export interface Gap {
  endpoint: string;
  minTime: number;
  maxTime: number;
}

export interface Completeness {
  complete: boolean;
  expected: number;
  answered: number;
  endpoints: EndpointStats[];
  missing: MissingEndpoint[];
  lacks?: MissingData[];
  /** Endpoints that were not needed: address and reason. */
  skipped: Record<string, string>;
  gaps: Gap[];
}

/** An operator of the query engine. Its figures include those of its children. */
export interface Operator {
  name: string;
  executionTime: string;
  totalSamples: number;
  series: number;
  children: Operator[];
}

/** Statistics of a series whose samples are not in the response, because it is not among the largest. */
export interface Summary {
  metric: Labels;
  count: number;
  sum: string;
  min: string;
  max: Sample;
  last: Sample;
}

export const seriesOf = (data?: QueryData): Series[] =>
  data?.resultType === "matrix" || data?.resultType === "vector" ? data.result : [];

export type QueryData = { others?: Summary[]; completeness?: Completeness; analysis?: Operator; stats?: Stats } & (
  { resultType: "matrix" | "vector"; result: Series[] } | { resultType: "scalar" | "string"; result: Sample }
);

/** Durations in seconds. */
export interface Stats {
  timings: {
    execQueueTime: number;
    queryPreparationTime: number;
    innerEvalTime: number;
    resultSortTime: number;
    execTotalTime: number;
  };
}

export interface Exemplars {
  seriesLabels: Labels;
  exemplars: { labels: Labels; value: string; timestamp: number }[];
}

/** A change of an endpoint's state. */
export interface Transition {
  at: string;
  from: string;
  to: string;
  reason: string;
}

export interface Endpoint {
  address: string;
  component: string;
  version: string;
  state: string;
  inUse: boolean;
  strict: boolean;
  since: string;
  lastHealthy: string | null;
  lastError: { at: string; text: string } | null;
  labelSets: Labels[];
  minTime: number;
  maxTime: number;
  notices: string[];
  history: Transition[];
}

/** A configured endpoint: a fixed address or a DNS name. */
export interface Target {
  target: string;
  addresses: string[];
  lastAnswer: string;
  lastSuccess: string | null;
  stale: boolean;
}

export interface Endpoints {
  files: { flag: string; loaded: string | null; error: string | null }[];
  endpoints: Endpoint[];
  names: Target[];
  history: { at: string; target: string; address: string; change: string }[];
}

/** A problem that an operator should know about. */
export interface Notification {
  text: string;
  date: string;
  /** Set if the problem makes data missing. */
  missing?: MissingData;
}
