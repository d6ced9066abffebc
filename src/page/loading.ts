/** Keeps what a view shows current: reads it repeatedly, one reading at a time, and cancels the reading when the view changes. */
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { errorMessage } from "../base/error.ts";
import { hasCode } from "../library/errors.ts";
import type { Read } from "./model/reader.ts";
import { source } from "./state.ts";

/** Increases with each write of this page. All views then read again at once. */
export const ownWrites = signal(0);

const timing = {
  pauseMsMin: 1000,
  pauseMsMax: 15_000,
  /** The pause is this many times as long as the reading, so an open page costs the cluster little. */
  pausePerReading: 10,
} as const;

export type Loaded<Value> = {
  /** null: there has been no result yet. */
  readonly value: Value | null;
  /** Why the last reading has failed; `value` is then an earlier result. */
  readonly error: string | null;
  /** True if retrying cannot help, because the key lacks a permission or the feature level is too low. */
  readonly isRejected?: boolean;
  /** False while `value` is that of earlier inputs. */
  readonly isCurrent: boolean;
};

/** Its requests end with the signal. */
export const readUntil =
  (cancelled: AbortSignal): Read =>
  async (operation) => {
    cancelled.throwIfAborted();
    return source.value!.read(operation, cancelled);
  };

/** `previous`: the last result for the same `inputs`. */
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
      // A reading that has waited for a leader says nothing about its cost.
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
