/**
 * Tracks call counts, status codes and durations per method, using the names of etcd's gRPC
 * metrics. As in etcd, calls to the JSON API are included.
 */

import { histogramLines, sampleLine } from "../../diagnostics/metrics.ts";
import { DurationCounter } from "../../replica/counters.ts";
import { type GrpcCode, grpcCodes } from "./errors.ts";
import { type Method, methodsByGrpcPath } from "./services.ts";

type MethodCounters = {
  readonly labels: Readonly<Record<string, string>>;
  started: number;
  /** Number of completed calls, indexed by gRPC status code. Index 0 is success. */
  readonly handled: number[];
  readonly durations: DurationCounter;
};

/** The label for each status code, spelled as in grpc-go. */
const codeLabels: readonly (readonly [label: string, code: number])[] = [
  ["OK", 0],
  ...Object.entries(grpcCodes).map(([name, { code }]): [string, number] => [
    name === "cancelled" ? "Canceled" : name[0]!.toUpperCase() + name.slice(1),
    code,
  ]),
];
const codeMax = Math.max(...codeLabels.map(([, code]) => code));

export class CallCounters {
  readonly #byMethod = new Map<Method, MethodCounters>();

  constructor(hasManyRequests: (method: Method) => boolean) {
    for (const [path, method] of methodsByGrpcPath) {
      const [, grpc_service = "", grpc_method = ""] = path.split("/");
      const streamType = hasManyRequests(method) ? "bidi_stream" : "server_stream";
      const grpc_type = method.hasManyResponses ? streamType : "unary";
      this.#byMethod.set(method, {
        labels: { grpc_method, grpc_service, grpc_type },
        started: 0,
        handled: new Array<number>(codeMax + 1).fill(0),
        durations: new DurationCounter(),
      });
    }
  }

  onStarted(method: Method): void {
    const counters = this.#byMethod.get(method);
    if (counters !== undefined) counters.started += 1;
  }

  /** Records a completed call. `code` is null if the call succeeded. */
  onEnded(method: Method, code: GrpcCode | null, durationMs: number): void {
    const counters = this.#byMethod.get(method);
    if (counters === undefined) return;
    counters.handled[code === null ? 0 : grpcCodes[code].code]! += 1;
    counters.durations.add(durationMs);
  }

  /**
   * Formats the metrics for Prometheus, including counters that are still 0. If those counters were
   * left out, Prometheus would miss their first increase.
   */
  format(): string {
    const all = [...this.#byMethod.values()];
    const started = "grpc_server_started_total";
    const handled = "grpc_server_handled_total";
    const seconds = "grpc_server_handling_seconds";
    const lines = [
      `# HELP ${started} Calls started.`,
      `# TYPE ${started} counter`,
      ...all.map((one) => sampleLine(started, one.labels, one.started)),
      `# HELP ${handled} Calls completed, by status code.`,
      `# TYPE ${handled} counter`,
      ...all.flatMap((one) =>
        codeLabels.map(([grpc_code, code]) =>
          sampleLine(handled, { grpc_code, ...one.labels }, one.handled[code]!),
        ),
      ),
      `# HELP ${seconds} Duration of completed calls.`,
      `# TYPE ${seconds} histogram`,
      ...all.flatMap((one) =>
        one.started === 0 ? [] : histogramLines(seconds, one.labels, one.durations.total),
      ),
    ];
    return `${lines.join("\n")}\n`;
  }
}
