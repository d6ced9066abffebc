/** Lists source files for the tests that read them. */

/** Returns paths relative to `folder`, with forward slashes even on Windows. */
export const findFiles = (pattern: string, folder: string): readonly string[] =>
  [...new Bun.Glob(pattern).scanSync(folder)].map((path) => path.replaceAll("\\", "/"));
