/**
 * Validates the location of a backup target. This is a separate module so that `open` can check the
 * location without loading the rest of the backup code.
 */

/**
 * Returns whether the string is a folder path or `s3://BUCKET/PREFIX`. Other URLs are rejected,
 * because they would silently be treated as folder names.
 */
export const isTargetLocation = (text: string): boolean =>
  /^s3:\/\/[^/]|^(?![a-z][a-z\d+]+:\/)./i.test(text) && !text.startsWith("S3:");
