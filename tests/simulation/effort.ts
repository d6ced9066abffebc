/** Keeps submitting one command to the current leader until enough servers have applied it. */
import { assert } from "../../src/base/assert.ts";
import type { Lab } from "./lab.ts";

/** How long to wait for an accepted command to be applied before submitting it again. */
const submissionMs = 2000;

export class Effort {
  index: number | null = null;
  readonly #lab: Lab;
  readonly #parts: { command: Uint8Array; expected: number; retry: boolean };
  #pending: { readonly index: number; readonly since: number } | null = null;

  constructor(lab: Lab, parts: { command: Uint8Array; expected: number; retry: boolean }) {
    this.#lab = lab;
    this.#parts = parts;
  }

  work(now: number): void {
    if (this.index !== null) return;
    if (this.#pending === null) this.#submit(now);
    const pending = this.#pending;
    if (pending === null) return;
    const { command, expected, retry } = this.#parts;
    if (
      this.#lab.appliedCount(pending.index) >= expected &&
      this.#lab.holds(pending.index, command)
    ) {
      this.index = pending.index;
      return;
    }
    if (now - pending.since < submissionMs) return;
    assert(retry, "a command accepted by a leader is applied within two seconds");
    this.#pending = null;
  }

  #submit(now: number): void {
    for (const at of this.#lab.all) {
      if (!this.#lab.isConnected(at)) continue;
      const started = this.#lab.start(at, this.#parts.command);
      if (started === "not-leader") continue;
      this.#pending = { index: started.index, since: now };
      return;
    }
  }
}
