/** Runs `rusty-boat client` against a fake cluster, which is a single in-process store. */

import { concat, encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, type Millis, millis, nodeId, term } from "../../../src/base/ids.ts";
import type {
  ClientContext,
  ClusterClient,
  CommandConnection,
} from "../../../src/cli/commands/client/connection.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { runCommandLine } from "../../../src/cli/run.ts";
import type { SignalName } from "../../../src/cli/signals.ts";
import type { NodeReport, Request, RequestId, RequestResult } from "../../../src/client/request.ts";
import { Connection } from "../../../src/connection/connection.ts";
import type { WatchUpdate } from "../../../src/connection/watch-stream.ts";
import type { StatusResult } from "../../../src/diagnostics/reports/cluster-status.ts";
import { putOperation, type StoreCommand, storeLimits } from "../../../src/operations/command.ts";
import { validateOperation } from "../../../src/operations/validation.ts";
import { applyCommand, createStore, readStore } from "../../../src/store/store.ts";

export const report = (id: number, reachability: NodeReport["reachability"]): NodeReport => ({
  id: nodeId(id),
  address: { host: "127.0.0.1", port: 7100 + id },
  reachability,
});

export type ClusterBehavior =
  /** Applies and answers every request. */
  | "answers"
  /** Applies writes, but loses their responses. */
  | "loses-answers"
  /** Applies nothing and does not respond until `timeOutAll` rejects the pending requests. */
  | "hangs"
  | ((request: Request) => RequestResult);

export class FakeCluster implements ClusterClient {
  behavior: ClusterBehavior = "answers";
  readonly store = createStore();
  readonly requests: Request[] = [];
  readonly #pending: (() => void)[] = [];
  #index = 0;
  #session: { id: number; next: number } | null = null;
  #now = 0;

  get now(): Millis {
    return millis(this.#now);
  }

  submit(request: Request, done: (result: RequestResult) => void): void {
    const problem = validateOperation(request.operation);
    if (problem !== null) {
      const reason = { kind: "invalid", problem } as const;
      return done({ kind: "rejected", reason, requestId: null, nodes: [] });
    }
    this.requests.push(request);
    if (this.behavior === "hangs") {
      const reason = { kind: "no-leader" } as const;
      this.#pending.push(() => done({ kind: "rejected", reason, requestId: null, nodes: [] }));
      return;
    }
    queueMicrotask(() => {
      this.#now += 1.94;
      done(this.#answer(request));
    });
  }

  /** Simulates a write by another client. */
  write(key: string, text: string): void {
    this.writeBytes(key, encodeUtf8(text));
  }

  writeBytes(key: string, value: Uint8Array): void {
    const condition = { kind: "always" } as const;
    const operation = putOperation(key, value, { condition });
    this.#apply({ kind: "request", ...this.#nextId(), acknowledged: 1, operation });
  }

  remove(key: string): void {
    const operation = { kind: "delete", key } as const;
    this.#apply({ kind: "request", ...this.#nextId(), acknowledged: 1, operation });
  }

  timeOutAll(): void {
    for (const reject of this.#pending.splice(0)) reject();
  }

  close(): void {}

  #answer(request: Request): RequestResult {
    if (typeof this.behavior === "function") return this.behavior(request);
    const { operation, consistency } = request;
    if (operation.kind === "identity") {
      const reply = { kind: "identity", identity: { ...this.store.identity, id: 7 } } as const;
      return {
        kind: "committed",
        reply,
        index: logIndex(this.#index),
        term: term(3),
        requestId: null,
      };
    }
    const isRead = operation.kind === "get" || operation.kind === "list";
    if (isRead && consistency !== "logged") {
      const reply = readStore(this.store, operation);
      const at = { index: logIndex(this.#index), term: term(3) };
      return { kind: "committed", reply, ...at, requestId: null };
    }
    const id = request.retryOf ?? this.#nextId();
    const reply = this.#apply({ kind: "request", ...id, acknowledged: 1, operation });
    const nodes = [report(1, { kind: "answered", role: { kind: "leads" } })];
    if (reply.kind === "session-unknown") {
      return { kind: "unknown", reason: "session-expired", requestId: id, nodes };
    }
    if (this.behavior === "loses-answers" && request.retryOf === null) {
      return { kind: "unknown", reason: "deadline", requestId: id, nodes };
    }
    const at = { index: logIndex(this.#index), term: term(3) };
    return { kind: "committed", reply, ...at, requestId: id };
  }

  /**
   * Returns the next request ID. Replies are never acknowledged, so the store keeps all of them,
   * and a new session is opened whenever the current session's window is full.
   */
  #nextId(): RequestId {
    if (this.#session === null || this.#session.next >= storeLimits.sessionWindow) {
      this.#apply({ kind: "register", nonce: 1 });
      this.#session = { id: this.#index, next: 1 };
    }
    return { session: this.#session.id, sequence: this.#session.next++ };
  }

  #apply(command: StoreCommand) {
    this.#index++;
    return applyCommand(this.store, { index: logIndex(this.#index), time: millis(0) }, command);
  }
}

export type ClientTestOptions = {
  readonly cluster?: FakeCluster;
  /** The command that precedes the arguments. Defaults to "client". */
  readonly parent?: "client" | "cluster" | "inspect";
  readonly stdin?: string | Uint8Array;
  readonly stdout?: "terminal" | "pipe";
  readonly stderr?: "terminal" | "pipe";
  /** If true, every write to stdout fails as it does after the reader has exited. */
  readonly isStdoutClosed?: boolean;
  readonly environment?: Readonly<Record<string, string>>;
  readonly connection?: Partial<CommandConnection>;
  readonly status?: readonly StatusResult[];
};

export type RunResult = {
  readonly exit: number;
  readonly stdout: string;
  readonly stderr: string;
  readonly bytes: Uint8Array;
  /** The error object that `--json` prints. */
  readonly error: Readonly<Record<string, unknown>>;
};

class Sink {
  readonly chunks: Uint8Array[] = [];
  write(bytes: string | Uint8Array): void {
    this.chunks.push(typeof bytes === "string" ? encodeUtf8(bytes) : bytes.slice());
  }
  flush(): void {}
}

/** A watch stream that returns these updates and then closes. */
export function watchOf(updates: readonly WatchUpdate[], storeId = 0) {
  const remaining = [...updates];
  const next = async (): Promise<WatchUpdate> => remaining.shift() ?? { kind: "closed" };
  return { next, close: () => undefined, storeId };
}

function createClientContext(options: ClientTestOptions): ClientContext {
  const cluster = options.cluster ?? new FakeCluster();
  const input = typeof options.stdin === "string" ? encodeUtf8(options.stdin) : options.stdin;
  return {
    connect: async () => ({
      cluster: new Connection(cluster),
      source: "data/cluster.json",
      isLocalCluster: true,
      openWatch: async () => watchOf([]),
      interruptedBy: () => null,
      interrupted: new Promise<SignalName>(() => undefined),
      close: () => undefined,
      ...options.connection,
    }),
    queryStatus: async () => options.status ?? [],
    // Like a real pipe, this splits the input at arbitrary bytes, even within a line or a
    // character.
    stdin: async function* () {
      for (let at = 0; at < (input?.length ?? 0); at += 7) yield input!.subarray(at, at + 7);
    },
    releaseTerminal: (work) => work(),
    alwaysEndsWithNewline: false,
  };
}

/** Runs `rusty-boat client` with these arguments. */
export async function client(
  argv: readonly string[],
  options: ClientTestOptions = {},
): Promise<RunResult> {
  const stdout = new Sink();
  if (options.isStdoutClosed)
    stdout.write = (bytes) => {
      if (bytes.length > 0) throw Object.assign(new Error("broken pipe"), { code: "EPIPE" });
    };
  const stderr = new Sink();
  const exit = await runCommandLine(rootCommand, {
    client: createClientContext(options),
    argv: [options.parent ?? "client", ...argv],
    environment: options.environment ?? {},
    isStdinTerminal: false,
    stdout: { sink: stdout, isTerminal: options.stdout === "terminal" },
    stderr: { sink: stderr, isTerminal: options.stderr === "terminal" },
  });
  const text = (sink: Sink) => new TextDecoder().decode(concat(sink.chunks));
  const errorText = text(stderr);
  return {
    exit,
    stdout: text(stdout),
    stderr: errorText,
    bytes: concat(stdout.chunks),
    get error() {
      return JSON.parse(errorText).error;
    },
  };
}

/** Returns a cluster that contains `keys`, written one at a time starting at revision 2. */
export async function clusterWith(keys: Readonly<Record<string, string>>): Promise<FakeCluster> {
  const cluster = new FakeCluster();
  for (const [key, value] of Object.entries(keys)) await client(["put", key, value], { cluster });
  return cluster;
}
