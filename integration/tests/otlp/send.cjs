// Sends metrics with the exporters of the OpenTelemetry SDK to the base URL in the first argument, as JSON and as compressed protobuf.
const { diag, DiagConsoleLogger, DiagLogLevel } = require("@opentelemetry/api");
const { resourceFromAttributes } = require("@opentelemetry/resources");
const { AggregationType, MeterProvider, PeriodicExportingMetricReader } = require("@opentelemetry/sdk-metrics");

// Exporters only log their failures.
diag.setLogger(new DiagConsoleLogger(), DiagLogLevel.WARN);

async function send(instance, exporterPackage, compression) {
  const { OTLPMetricExporter } = require(exporterPackage);
  const exporter = new OTLPMetricExporter({ url: `${process.argv[2]}/v1/metrics`, compression });
  const provider = new MeterProvider({
    resource: resourceFromAttributes({
      "service.namespace": "shop",
      "service.name": "cart",
      "service.instance.id": instance,
      "host.name": "h",
    }),
    readers: [new PeriodicExportingMetricReader({ exporter })],
    views: [{ instrumentName: "rpc.duration", aggregation: { type: AggregationType.EXPONENTIAL_HISTOGRAM } }],
  });
  const meter = provider.getMeter("test");
  meter.createCounter("http.requests", { unit: "{request}" }).add(7, { "http.route": "/a", ok: true, code: 200 });
  meter.createUpDownCounter("queue.size", { unit: "By" }).add(-2);
  meter.createGauge("cpu.utilization", { unit: "1" }).record(0.25);
  const classic = meter.createHistogram("http.duration", { unit: "s", advice: { explicitBucketBoundaries: [0.25, 1] } });
  [0.1, 0.5, 2].forEach((value) => classic.record(value));
  const exponential = meter.createHistogram("rpc.duration", { unit: "ms" });
  [1, 10, 100, 1000].forEach((value) => exponential.record(value));
  await provider.shutdown();
}

send("json", "@opentelemetry/exporter-metrics-otlp-http", "none");
send("protobuf", "@opentelemetry/exporter-metrics-otlp-proto", "gzip");
