/** The error reported when a running node's files have been deleted, moved or replaced. */
import { exitCodes, OperatorError } from "../base/error.ts";

export const folderLostError = (folder: string): OperatorError =>
  new OperatorError({
    code: "folder-lost",
    message: `the files of the node are gone from ${folder}`,
    reason: "they were deleted, moved or replaced while it ran, so no start would find its writes",
    suggestions: [
      "keep the folder where no build or deployment touches it",
      "if the files were moved, move them back; otherwise restore a backup, or let the node join under a new id",
    ],
    exitCode: exitCodes.environment,
  });
