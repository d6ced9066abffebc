/** The error of a node whose files are no longer those at the path of its folder. */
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
