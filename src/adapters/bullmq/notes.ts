/** Collects the sentences about what a move has translated inexactly, with the jobs that each affects. */

/** Limits the result if every job has a different backoff or name. */
const limits = { notes: 50, names: 5 } as const;

type Affected = { count: number; readonly names: Set<string> };

export class Notes {
  readonly #notes = new Map<string, Affected>();
  #hasMore = false;

  /** `name` is the name of the job that the note applies to. Omit it for a note about the queue. */
  add(text: string, name?: string): void {
    if (!this.#notes.has(text) && this.#notes.size >= limits.notes) {
      this.#hasMore = true;
      return;
    }
    const affected = this.#notes.get(text) ?? { count: 0, names: new Set() };
    this.#notes.set(text, affected);
    if (name === undefined) return;
    affected.count += 1;
    if (affected.names.size <= limits.names) affected.names.add(name);
  }

  toArray(): string[] {
    const notes = [...this.#notes].map(([text, { count, names }]) => {
      if (count === 0) return `${text}.`;
      const shown = [...names].map((name, at) => (at < limits.names ? JSON.stringify(name) : "…"));
      return `${text}. Affected: ${count} (${shown.join(", ")}).`;
    });
    return this.#hasMore ? [...notes, `Only the first ${limits.notes} notes are listed.`] : notes;
  }
}
