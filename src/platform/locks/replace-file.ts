/** Replaces a file that other processes may be reading. */
import { renameSync } from "node:fs";
import { errorCode } from "../../base/error.ts";

const retry = { attemptsMax: 100, pauseMs: 10 } as const;

/**
 * Renames `from` over `to`. Windows cannot replace a file that a reader or virus scanner has open,
 * so on Windows the rename is retried for up to a second. Throws system errors.
 */
export function replaceFile({ from, to }: { readonly from: string; readonly to: string }): void {
  for (let attempt = 1; ; attempt++) {
    try {
      return renameSync(from, to);
    } catch (error) {
      const isInUse =
        process.platform === "win32" &&
        ["EPERM", "EACCES", "EBUSY"].includes(errorCode(error) ?? "");
      if (!isInUse || attempt === retry.attemptsMax) throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, retry.pauseMs);
    }
  }
}
