/** Connects a `LockedCommand` to its child process, to the signals of this process, and to the cluster. */
import type {
  HeldLock,
  LockConnection,
  LockHolderOptions,
} from "../../../client/locks/lock-holder.ts";
import type { RequestResult } from "../../../client/request.ts";
import { LockRunner, lockServicesOf } from "../../../connection/lock-runner.ts";
import type { ChildProcess, ProcessGroup } from "../../../platform/child-process.ts";
import { forwardedSignals } from "../../../platform/child-process.ts";
import { systemClock } from "../../../platform/system.ts";
import type { KeyVersion } from "../../../store/operations/command.ts";
import type { ClusterClient, CommandConnection } from "./connection.ts";

import type { LockedCommandEffects } from "./locked-command.ts";
import { LockedCommand, type LockedCommandResult } from "./locked-command.ts";

export type LockRunOptions = {
  readonly lock: LockHolderOptions;
  readonly group: ProcessGroup;
  /** Throws an OperatorError if the process cannot be started. */
  readonly start: (held: HeldLock) => ChildProcess;
  readonly onWaiting: (predecessor: KeyVersion) => void;
};

export type LockRunResult = {
  readonly result: LockedCommandResult;
  /** Whether the queue entry was deleted. Otherwise it expires with its lease. */
  readonly isReleased: boolean;
  readonly startError: unknown;
};

/**
 * Runs a child process while a lock is held (locked-command.ts): starts it, forwards signals to it, and stops
 * together with it.
 */
export function runWithLock(
  { cluster, openWatch }: CommandConnection,
  { lock, group, start, onWaiting }: LockRunOptions,
): Promise<LockRunResult> {
  const { promise, resolve } = Promise.withResolvers<LockRunResult>();
  let child: ChildProcess | null = null;
  let startError: unknown = null;
  /** Result of the last failed request to enter the queue. */
  let enqueueFailure: RequestResult | null = null;

  const submit: ClusterClient["submit"] = (request, onResult) =>
    cluster.submit(request, (result) => {
      const isEnqueue = request.operation.kind === "put";
      if (isEnqueue && result.kind !== "committed") enqueueFailure = result;
      onResult(result);
    });
  const effects: Omit<LockedCommandEffects, keyof LockConnection> = {
    start(held) {
      try {
        child = start(held);
      } catch (error) {
        startError = error;
        return command.onStartFailed(systemClock.now());
      }
      void child.ended.then((exit) => {
        command.onExit(exit, systemClock.now());
        step();
      });
    },
    signal: (signal) => child?.signal(signal),
    onWaiting,
    onEnd(result, isReleased) {
      runner.stop();
      removeListeners();
      if (result.kind !== "unanswered") return resolve({ result, isReleased, startError });
      // The pending request completes with the state of each node, which the error message needs.
      cluster.client.timeOutAll();
      resolve({ result: { ...result, result: enqueueFailure }, isReleased, startError });
    },
  };
  const runner = new LockRunner(
    lockServicesOf({ ...cluster, clock: systemClock, submit, watch: openWatch }),
    (connection) => new LockedCommand(lock, { ...effects, ...connection }, systemClock.now()),
  );
  const { holder: command, step } = runner;

  const listeners: (readonly [NodeJS.Signals, () => void])[] = forwardedSignals.map((name) => [
    name,
    () => {
      command.onSignal(name, systemClock.now());
      // The connection handles the same signal first and ends all pending requests. Requests of the
      // next step must be sent after that.
      queueMicrotask(step);
    },
  ]);
  const onContinue = (): void => {
    command.onResumed();
    step();
  };
  // A stopped process cannot renew the lease, so the child stops together with this process.
  const onStop = (): void => {
    child?.signal("SIGSTOP");
    process.kill(process.pid, "SIGSTOP");
  };
  listeners.push(["SIGCONT", onContinue]);
  // In a shared process group, the terminal stops the child itself.
  if (group === "own-group") listeners.push(["SIGTSTP", onStop]);
  for (const [name, listener] of listeners) process.on(name, listener);
  const removeListeners = (): void => {
    for (const [name, listener] of listeners) process.off(name, listener);
  };

  step();
  return promise;
}
