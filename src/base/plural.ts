/** Formats a count followed by the singular or plural noun, such as `1 key` or `2 keys`. */
export const pluralize = (count: number, singular: string, plural = `${singular}s`): string =>
  `${count} ${count === 1 ? singular : plural}`;
