/** The text that names a target. `open` checks it without loading the rest of a backup. */

/** A folder, or `s3://BUCKET/PREFIX`. Another URL would silently become a folder. */
export const isTargetLocation = (text: string): boolean =>
  /^s3:\/\/[^/]|^(?![a-z][a-z\d+]+:\/)./i.test(text) && !text.startsWith("S3:");
