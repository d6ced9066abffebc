/** The error reported when a running node's files have been deleted, moved or replaced. */
import { exitCodes, OperatorError } from "../base/error.ts";

export const folderLostError = (folder: string): OperatorError =>
  new OperatorError({
    code: "folder-lost",
    message: `the node's files have disappeared from ${folder}`,
    reason:
      "they were deleted, moved or replaced while the node was running, so its writes would be missing after a restart",
    suggestions: [
      "keep the folder where no build or deployment touches it",
      "if the files were moved, move them back; otherwise restore a backup, or let the node join under a new id",
    ],
    exitCode: exitCodes.environment,
  });
