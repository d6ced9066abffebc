/**
 * Performs the disk effects of a server in their order. If the disk has no room for a write, that write and all later effects wait,
 * and are tried again. To the server, this is a slow disk: nothing counts as durable before its sync, which waits too.
 *
 * Only the bytes that the system has refused are written again. A failed sync is never repeated (disk.ts).
 */
import { addMs, distantPast, type Millis } from "../base/ids.ts";
import {
  type Disk,
  type DiskEffect,
  DiskError,
  performDiskEffect,
  type ReadCompleted,
} from "./disk.ts";

export const diskRetryMs = 250;

/** The effects begin to wait, or have all been performed. */
export type DiskRoomChanged = { readonly kind: "disk-room"; readonly isFull: boolean };

type DiskQueueOptions = {
  readonly disk: Disk;
  /** If this returns false, a full disk is an error like any other. */
  readonly canWait: () => boolean;
  readonly report: (input: ReadCompleted | DiskRoomChanged) => void;
  readonly beforeEffect?: (effect: DiskEffect) => void;
};

export class DiskQueue {
  readonly #options: DiskQueueOptions;
  #waiting: DiskEffect[] = [];
  #retryAt: Millis = distantPast;

  constructor(options: DiskQueueOptions) {
    this.#options = options;
  }

  /** Called in every turn. Throws a DiskError; the remaining effects are then dropped. */
  perform(now: Millis, effects: readonly DiskEffect[]): void {
    if (this.#waiting.length === 0) {
      if (this.#performAll(now, effects)) return;
      return this.#options.report({ kind: "disk-room", isFull: true });
    }
    for (const effect of effects) this.#waiting.push(withOwnBytes(effect));
    if (now < this.#retryAt) return;
    const waiting = this.#waiting.splice(0);
    this.#removeIncompleteFile(waiting[0]!);
    if (this.#performAll(now, waiting)) this.#options.report({ kind: "disk-room", isFull: false });
  }

  /** Returns false if some effects must wait. */
  #performAll(now: Millis, effects: readonly DiskEffect[]): boolean {
    const { disk, canWait, report, beforeEffect } = this.#options;
    for (let at = 0; at < effects.length; at++) {
      const effect = effects[at]!;
      try {
        beforeEffect?.(effect);
        const completed = performDiskEffect(disk, effect);
        if (completed !== null) report(completed);
      } catch (error) {
        if (!isRefusedWrite(error) || !canWait()) throw error;
        const rest = unwrittenPart(effect, error.appendedBytes);
        this.#waiting = [rest, ...effects.slice(at + 1)].map(withOwnBytes);
        this.#retryAt = addMs(now, diskRetryMs);
        return false;
      }
    }
    return true;
  }

  /** A rotation has changed nothing before it creates its file. */
  #removeIncompleteFile(effect: DiskEffect): void {
    const { disk } = this.#options;
    const file =
      effect.kind === "create" ? effect.file : effect.kind === "rotate" ? effect.temporary : null;
    if (file !== null && disk.list().includes(file)) disk.remove(file);
  }
}

const isRefusedWrite = (error: unknown): error is DiskError =>
  error instanceof DiskError &&
  error.code === "disk-full" &&
  (error.operation === "append" || error.operation === "create");

function unwrittenPart(effect: DiskEffect, appendedBytes: number): DiskEffect {
  if (effect.kind !== "append") return effect;
  const rest = { ...effect, bytes: effect.bytes.subarray(appendedBytes) };
  return effect.offset === undefined ? rest : { ...rest, offset: effect.offset + appendedBytes };
}

/** The journal reuses its buffer. */
const withOwnBytes = (effect: DiskEffect): DiskEffect =>
  effect.kind === "append" ? { ...effect, bytes: new Uint8Array(effect.bytes) } : effect;
