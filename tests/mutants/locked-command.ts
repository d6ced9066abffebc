/** Seeded bugs of commands that run under a lock: start, signals, termination, release. */
import type { Mutant } from "./mutant.ts";

export const lockedCommandMutants: readonly Mutant[] = [
  {
    name: "signal-ignored-while-waiting",
    why: "The command is started although a signal cancelled the wait for the lock.",
    file: "client/locked-command.ts",
    before: `if (isTerminationSignal(signal)) this.#release({ kind: "interrupted", signal }, now);`,
    after: `if (!isTerminationSignal(signal)) this.#release({ kind: "busy", predecessor: null }, now);`,
  },
  {
    name: "released-when-signal-is-forwarded",
    why: "The lock is released when the command gets SIGTERM, not when it has ended.",
    file: "client/locked-command.ts",
    before: `        this.#forwarded.push(signal);
        return;`,
    after: `        this.#forwarded.push(signal);
        this.#lockClient.release(now);
        return;`,
  },
  {
    name: "no-sigkill-after-lock-is-lost",
    why: "A command that ignores SIGTERM continues while another client holds the lock.",
    file: "client/locked-command.ts",
    before: "if (now < this.#phase.killAt || this.#isKilled) return;",
    after: "if (now < this.#phase.killAt || now > 0) return;",
  },
  {
    name: "grace-period-exceeds-lease",
    why: "If the loss of the lease is noticed late, the command still gets the whole grace period.",
    file: "client/locked-command.ts",
    before: "const killAt = minTime(stopBy, addMs(now, graceMs));",
    after: "const killAt = now + graceMs > stopBy ? addMs(now, graceMs) : stopBy;",
  },
  {
    name: "revoked-lease-used-to-its-end",
    why: "The lease was revoked, and the command may continue until the lease would have expired.",
    file: "client/locked-command.ts",
    before: "const killAt = minTime(stopBy, addMs(now, graceMs));",
    after: "const killAt = graceMs < 0 ? now : stopBy;",
  },
  {
    name: "exit-after-lease-expiry-reported-as-success",
    why: "This process was suspended and its lease expired; the command continued, and is reported as having run under the lock.",
    file: "client/locked-command.ts",
    before: "} else if (now >= this.#lockClient.validUntil) {",
    after: "} else if (now < 0) {",
  },
  {
    name: "resumed-before-lock-is-checked",
    why: "After a suspension the command continues for a moment although the lock may be lost.",
    file: "client/locked-command.ts",
    before: `    this.#submitRequests(now);
    this.#advance(now);`,
    after: `    for (const signal of this.#forwarded.splice(0)) this.#effects.signal(signal);
    this.#submitRequests(now);
    this.#advance(now);`,
  },
  {
    name: "descendants-survive-lost-lock",
    why: "The command ended after the lock was lost, but the processes that it started continue.",
    file: "client/locked-command.ts",
    before: `    this.#effects.signal("SIGKILL");
    const result`,
    after: "    const result",
  },
  {
    name: "repeated-ctrl-c-cancels-release",
    why: "The Ctrl-C that ended the command also cancels the release of the lock.",
    file: "client/locked-command.ts",
    before: "const isNewSignal = now >= addMs(this.#phase.startedAt, duplicateSignalMs);",
    after: "const isNewSignal = now >= this.#phase.startedAt;",
  },
  {
    name: "release-without-deadline",
    why: "The command has ended, and the release waits without a limit for an unreachable cluster.",
    file: "client/locked-command.ts",
    before: "if (hasEnded || now >= this.#phase.deadline) this.#finish(this.#phase.result);",
    after: "if (hasEnded) this.#finish(this.#phase.result);",
  },
  {
    name: "wait-limit-ignored",
    why: "The client waits for the lock longer than --wait allows.",
    file: "client/locked-command.ts",
    before: "    if (now >= this.#waitUntil) {",
    after: "    if (now < 0) {",
  },
  {
    name: "orphan-reaper-watches-another-process",
    why: "If this process is killed, the command continues after its lease has expired.",
    file: "platform/child-process.ts",
    before: "reaper?.watch(target);",
    after: "reaper?.watch(target - 2 ** 22);",
  },
  {
    name: "orphan-reaper-misses-a-starting-command",
    why: "If this process is killed while it starts the command, the command runs without the lock.",
    file: "platform/orphan-reaper.ts",
    before: '[ -n "$target" ] || exit 0',
    after: "exit 0",
  },
  {
    name: "orphan-reaper-not-disarmed",
    why: "The command has ended normally, and the processes that it left in the background are killed when this process ends.",
    file: "platform/child-process.ts",
    before: `    reaper?.disarm();
    return exit;`,
    after: `    return exit;`,
  },
  {
    name: "lock-released-before-the-descendants-end",
    why: "SIGTERM ends the shell of a script, and the next holder starts while a step of the script still runs.",
    file: "platform/child-process.ts",
    before: "shellExitCode(exit) > 128 && tree.hasRunningDescendants()",
    after: "shellExitCode(exit) > 255 && tree.hasRunningDescendants()",
  },
  {
    name: "descendants-not-signalled",
    why: "On a terminal only the command itself is stopped, not the processes that it started.",
    file: "platform/child-process.ts",
    before: "for (const pid of tree.listDescendants()) send(pid, name);",
    after: "tree.listDescendants();",
  },
  {
    name: "orphan-reaper-ignores-descendants",
    why: "On a terminal, processes that the command started continue if this process is killed.",
    file: "platform/orphan-reaper.ts",
    before: `case "$all" in *" $parent:"*) all="$all$pid:$started " ;; esac`,
    after: ":",
  },
  {
    name: "ctrl-c-delivered-twice",
    why: "On a terminal the command receives one Ctrl-C twice.",
    file: "platform/child-process.ts",
    before: `if (hasEnded || (!hasOwnGroup && terminalSignals.includes(name))) return;`,
    after: `if (hasEnded) return;`,
  },
  {
    name: "command-with-a-revoked-lease-runs-until-the-old-deadline",
    why: "If the lease was revoked, the command runs beside that of the next holder for longer than the grace period.",
    file: "client/locked-command.ts",
    before: "const killAt = minTime(stopBy, addMs(now, graceMs));",
    after: "const killAt = minTime(stopBy, addMs(stopBy, graceMs));",
  },
];
