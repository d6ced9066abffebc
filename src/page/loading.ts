/**
 * Keeps a view's data up to date by polling. Only one load runs at a time. Changing the view
 * cancels the load in progress.
 */
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { errorMessage } from "../base/error.ts";
import { hasCode } from "../library/errors.ts";
import type { Read } from "./model/reader.ts";
import { source } from "./state.ts";

/**
 * Counter of the writes made from this browser tab. Incrementing it makes all views reload their
 * data immediately.
 */
export const ownWrites = signal(0);

const timing = {
  pauseMsMin: 1000,
  pauseMsMax: 15_000,
  /**
   * The delay between polls, as a multiple of the duration of the last poll. Expensive reads are
   * thus repeated less often, which limits the load that an open tab puts on the cluster.
   */
  pausePerReading: 10,
} as const;

export type Loaded<Value> = {
  /** The most recent result, or null if no load has succeeded yet. */
  readonly value: Value | null;
  /**
   * Error message if the last load failed. In that case, `value` is left over from an earlier load.
   */
  readonly error: string | null;
  /**
   * True if retrying cannot help, because the user's key lacks a permission or the cluster's
   * feature level is too low.
   */
  readonly isRejected?: boolean;
  /** False if the inputs have changed and `value` has not been reloaded yet. */
  readonly isCurrent: boolean;
};

/** Returns a read function whose requests are aborted when the `cancelled` signal fires. */
export const readUntil =
  (cancelled: AbortSignal): Read =>
  async (operation) => {
    cancelled.throwIfAborted();
    return source.value!.read(operation, cancelled);
  };

/**
 * A hook that calls `load` periodically, and also as soon as `inputs` change. The `previous`
 * argument of `load` is the last result that was loaded with the same `inputs`.
 */
export function useLoaded<Value>(
  load: (read: Read, previous: Value | null) => Promise<Value>,
  inputs: readonly unknown[],
): Loaded<Value> {
  const [, render] = useState({});
  const last = useRef({
    value: null as Value | null,
    error: null as string | null,
    isRejected: false,
    inputs,
  });
  const isCurrent = (): boolean => last.current.inputs.every((one, at) => one === inputs[at]);
  useEffect(() => {
    const controller = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const run = async (isRepeated: boolean): Promise<void> => {
      const startedAt = performance.now();
      if (!isRepeated || !document.hidden) {
        const previous = isCurrent() ? last.current.value : null;
        const result = await load(readUntil(controller.signal), previous).then(
          (value) => ({ value, error: null, isRejected: false }),
          (error: unknown) => ({
            value: previous,
            error: errorMessage(error),
            isRejected: hasCode(error, "not-permitted") || hasCode(error, "level-too-low"),
          }),
        );
        if (controller.signal.aborted) return;
        last.current = { ...result, inputs };
        render({});
      }
      const pauseMs = timing.pausePerReading * (performance.now() - startedAt);
      // To limit the load on the cluster, a slow poll is normally followed by a longer delay.
      // However, a poll that failed or waited for a leader may have been slow without causing any
      // load. After such a poll, use the minimum delay.
      const pauseMsMax =
        last.current.error === null && source.value?.isStale !== true
          ? timing.pauseMsMax
          : timing.pauseMsMin;
      timer = setTimeout(run, Math.min(Math.max(timing.pauseMsMin, pauseMs), pauseMsMax), true);
    };
    run(false);
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [...inputs, ownWrites.value, source.value]);
  const { value, error, isRejected } = last.current;
  return { value, error, isRejected, isCurrent: isCurrent() };
}
