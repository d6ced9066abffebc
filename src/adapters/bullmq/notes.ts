/** Collects the sentences about what a move has translated inexactly, with the jobs that each affects. */
import { Backoffs } from "./backoffs.ts";
import type { HeldItem } from "./redis-queue.ts";

/** Limits the result if every job has a different backoff or name. */
const limits = { notes: 50, names: 5 } as const;

type Affected = { count: number; readonly names: Set<string> };

/** Returns the name under which the notes list an item. */
export const nameOf = (item: HeldItem): string =>
  item.kind === "schedule" ? item.id : (item.options.name ?? "");

export class Notes {
  readonly backoffs: Backoffs;
  readonly #notes = new Map<string, Affected>();
  /** These are exempt from the limit, because the application needs every new name. */
  readonly #renamings = new Set<string>();
  #hasMore = false;
  readonly #first: string[] = [];

  constructor(defaultBackoff?: string) {
    this.backoffs = new Backoffs(defaultBackoff);
  }

  addItem(item: HeldItem): void {
    for (const note of item.notes ?? []) this.add(note, nameOf(item));
    if (item.renaming !== undefined) this.#renamings.add(item.renaming);
    if (item.backoff !== undefined) this.backoffs.add(item.backoff, item.options.name ?? "");
  }

  /** `name` is the name of the job that the note applies to. Omit it for a note about the queue. */
  add(text: string, name?: string): void {
    // There are only a few notes about the queue, and none of them may be crowded out.
    if (name !== undefined && !this.#notes.has(text) && this.#notes.size >= limits.notes) {
      this.#hasMore = true;
      return;
    }
    const affected = this.#notes.get(text) ?? { count: 0, names: new Set() };
    this.#notes.set(text, affected);
    if (name === undefined) return;
    affected.count += 1;
    if (affected.names.size <= limits.names) affected.names.add(name);
  }

  /** Adds a note that precedes the ordinary ones. */
  addFirst(text: string): void {
    this.#first.push(`${text}.`);
  }

  toArray(): string[] {
    const notes = [...this.#notes].map(([text, { count, names }]) => {
      if (count === 0) return `${text}.`;
      const shown = [...names].map((name, at) => (at < limits.names ? JSON.stringify(name) : "…"));
      return `${text}. Affected: ${count} (${shown.join(", ")}).`;
    });
    const backoff = this.backoffs.describe();
    if (backoff !== null) notes.unshift(backoff.note);
    notes.unshift(...this.#first);
    if (this.#hasMore) notes.push(`Only the first ${limits.notes} notes are listed.`);
    return [...notes, ...this.#renamings];
  }
}
