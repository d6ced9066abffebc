/** Test helper that runs a client's locks and leases against scripted replies. */
import { mock } from "bun:test";
import * as holders from "../../../../src/client/locks/lock-holder.ts";
import * as runners from "../../../../src/connection/lock-runner.ts";
import { Holdings } from "../../../../src/library/holdings.ts";
import { RunningCalls } from "../../../../src/library/running-calls.ts";
import { idleWindow } from "../../../support/harness/idle-window.ts";
import { stub } from "../../../support/harness/stubs.ts";
import { address, listenerCount, ManualClock } from "./support.ts";

export const closedText = "BoatError closed no: the client is closed";

/**
 * Creates `Holdings` on a fake client. Each item of `replies` is a reply's latency in milliseconds
 * and its kind.
 */
export function play({ replies = [], nodes = [], blockedMs = 0, timeoutMs = 5000 } = {}) {
  const clock = new ManualClock();
  const [closing, aborting] = [new AbortController(), new AbortController()];
  const [locks, sent, withdrawn, renewers] = [[], [], [], new Map()];
  stub(holders, "LockHolder", (options, listener) => {
    // Like the real `LockHolder`, this stub sends a request only when `step` is called.
    const holder = { ...listener, options, state: "new", releases: 0 };
    holder.onEnd = (outcome) => {
      holder.state = "ended";
      listener.onEnd(outcome);
    };
    const misuse = "stepped after its end";
    const next = { new: "requested", releasing: "released", stopped: misuse, ended: misuse };
    locks.push(holder);
    return {
      wakeAt: () => Infinity,
      step() {
        holder.state = next[holder.state] ?? holder.state;
      },
      release() {
        holder.releases += 1;
        holder.state = "releasing";
      },
      stop() {
        holder.state = "stopped";
      },
    };
  });
  stub(runners, "lockServicesOf", () => ({
    access: { clock, submit: ({ operation }) => withdrawn.push(operation) },
    leases: { add: (one, wake) => renewers.set(one, wake), remove: (one) => renewers.delete(one) },
  }));
  const calls = {
    timeoutMs,
    hint: () => " (hint)",
    closed: closing.signal,
    startTimeoutMs: () => 9,
    timeout: "fixed",
    window: idleWindow(),
    runningCalls: new RunningCalls(),
    checkCall: mock(),
    machine: { wait: (promise) => promise, random() {}, holder: "me" },
    client: {
      clock,
      get now() {
        return clock.time;
      },
      report: () =>
        nodes.map((kind, at) => ({
          id: at + 1,
          address: address(1),
          reachability: { kind, role: { kind: "leads" } },
        })),
      explainTimeout: () =>
        blockedMs > 0 ? { kind: "no-answer", blockedMs } : { kind: "no-leader" },
      blockedMsSince: (start) => (start === 1000 ? blockedMs : 0),
    },
    async send(operation, options, how) {
      const { onSend, ...rest } = how;
      onSend?.();
      sent.push({ ...operation, ...options, ...rest });
      const [ms, kind] = replies.shift() ?? [0, "lease-granted"];
      clock.time += ms;
      return { reply: { kind, lease: 7 } };
    },
  };
  const listeners = () => listenerCount(closing.signal, aborting.signal);
  return {
    holdings: new Holdings(calls),
    calls,
    clock,
    closing,
    aborting,
    signal: aborting.signal,
    locks,
    sent,
    withdrawn,
    renewers,
    listeners,
  };
}
