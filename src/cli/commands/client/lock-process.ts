/** Connects a `LockedCommand` to its child process, this process's signals, and the cluster. */
import type {
  HeldLock,
  LockConnection,
  LockHolderOptions,
} from "../../../client/locks/lock-holder.ts";
import type { RequestResult } from "../../../client/request.ts";
import { LockRunner, lockServicesOf } from "../../../connection/lock-runner.ts";
import type { KeyVersion } from "../../../operations/command.ts";
import type { ChildProcess, ProcessGroup } from "../../../platform/child-process.ts";
import { forwardedSignals } from "../../../platform/child-process.ts";
import {
  isPreparedForHangup,
  onDeliberateHangup,
  signalsToHandle,
} from "../../../platform/hangup.ts";
import { systemClock } from "../../../platform/system.ts";
import type { ClusterClient, CommandConnection } from "./connection.ts";

import type { LockedCommandEffects } from "./locked-command.ts";
import { LockedCommand, type LockedCommandResult } from "./locked-command.ts";

export type LockRunOptions = {
  readonly lock: LockHolderOptions;
  readonly group: ProcessGroup;
  /**
   * Starts the child process. Called once the lock is held. Throws an `OperatorError` if the
   * process cannot be started.
   */
  readonly start: (held: HeldLock) => ChildProcess;
  readonly onWaiting: (predecessor: KeyVersion) => void;
};

export type LockRunResult = {
  readonly result: LockedCommandResult;
  /**
   * Whether our entry in the lock's wait queue was deleted. If not, it will expire with its lease.
   */
  readonly isReleased: boolean;
  readonly startError: unknown;
};

/**
 * Runs a child process while holding a lock (see locked-command.ts). Signals are forwarded to the
 * child, and suspending this process suspends the child too.
 */
export function runWithLock(
  { cluster, openWatch }: CommandConnection,
  { lock, group, start, onWaiting }: LockRunOptions,
): Promise<LockRunResult> {
  const { promise, resolve } = Promise.withResolvers<LockRunResult>();
  let child: ChildProcess | null = null;
  let startError: unknown = null;
  /** The result of the most recent failed attempt to join the lock's wait queue. */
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
      // The error message needs the state of each node, but the client reports those states only
      // when a request fails. We therefore force the pending lock request to time out. The
      // resulting failure is stored in `enqueueFailure`.
      cluster.client.timeOutAll();
      resolve({ result: { ...result, result: enqueueFailure }, isReleased, startError });
    },
  };
  const runner = new LockRunner(
    lockServicesOf({ ...cluster, clock: systemClock, submit, watch: openWatch }),
    (connection) => new LockedCommand(lock, { ...effects, ...connection }, systemClock.now()),
  );
  const { holder: command, step } = runner;

  const signals = signalsToHandle(forwardedSignals);
  const listeners: (readonly [NodeJS.Signals, () => void])[] = signals.map((name) => [
    name,
    () => {
      command.onSignal(name, systemClock.now());
      // Defer `step` until the connection's own signal handler has run. That handler times out all
      // pending requests. If `step` ran first, the requests that it had just sent would be timed
      // out too.
      queueMicrotask(step);
    },
  ]);
  const onContinue = (): void => {
    command.onResumed();
    step();
  };
  // A suspended process cannot renew the lease, so the child must be suspended along with this
  // process.
  const onStop = (): void => {
    child?.signal("SIGSTOP");
    process.kill(process.pid, "SIGSTOP");
  };
  listeners.push(["SIGCONT", onContinue]);
  // We need to handle suspension (Ctrl-Z) only if the child has its own process group. If the child
  // is in our process group, the terminal suspends the child directly.
  if (group === "own-group") listeners.push(["SIGTSTP", onStop]);
  for (const [name, listener] of listeners) process.on(name, listener);
  // Under `nohup`, SIGHUP must not kill the command, but can still ask it to reload.
  const removeHangupListener = onDeliberateHangup(() => {
    if (child?.pid === undefined || !isPreparedForHangup(child.pid)) return;
    command.onSignal("SIGHUP", systemClock.now());
    step();
  });
  const removeListeners = (): void => {
    removeHangupListener();
    for (const [name, listener] of listeners) process.off(name, listener);
  };

  step();
  return promise;
}
