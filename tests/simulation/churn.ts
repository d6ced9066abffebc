/**
 * The clients for the churn tests. Each client submits a command to every server in turn, and then
 * polls for a while to see whether it has been committed.
 */
import type { Lab } from "./lab.ts";

type Agreed = { readonly index: number; readonly command: Uint8Array };

/** The delay before each of a client's five polls. */
const looksMs = [10, 20, 50, 100, 200] as const;

export class ChurnClient {
  readonly agreed: Agreed[] = [];
  readonly #lab: Lab;
  readonly #restMs: number;
  #pending: (Agreed & { looks: number }) | null = null;
  #dueAt = 0;

  constructor(lab: Lab, number: number) {
    this.#lab = lab;
    this.#restMs = 79 + number * 17;
  }

  /** Called every ten milliseconds. */
  work(): void {
    const now = this.#lab.cluster.clock.now();
    if (now < this.#dueAt) return;
    if (this.#pending === null) this.#submit(now);
    else this.#look(now, this.#pending);
  }

  #submit(now: number): void {
    const command = this.#lab.command();
    for (const at of this.#lab.all) {
      const started = this.#lab.start(at, command);
      if (started !== "not-leader") this.#pending = { index: started.index, command, looks: 0 };
    }
    this.#dueAt = now + (this.#pending === null ? this.#restMs : looksMs[0]);
  }

  #look(now: number, pending: Agreed & { looks: number }): void {
    pending.looks += 1;
    if (this.#lab.holds(pending.index, pending.command)) this.agreed.push(pending);
    const next = looksMs[pending.looks];
    if (next !== undefined && this.agreed.at(-1) !== pending) {
      this.#dueAt = now + next;
      return;
    }
    this.#pending = null;
    this.#dueAt = now;
  }
}

export const churnClients = (lab: Lab, count: number): readonly ChurnClient[] =>
  Array.from({ length: count }, (_, number) => new ChurnClient(lab, number));
