/** The rules that the changelog must satisfy before a version is released. */

/** The allowed sections of a release, in the required order. Empty sections must be omitted. */
const sectionNames = [
  "Fixed faults that could lose data",
  "Upgrade steps",
  "Added",
  "Changed",
  "Fixed",
];

type Chapter = { readonly title: string; readonly body: string };

function splitAt(text: string, marker: "##" | "###"): readonly Chapter[] {
  const [, ...parts] = text.split(new RegExp(`^${marker} `, "m"));
  return parts.map((part) => {
    const [title = "", ...lines] = part.split("\n");
    return { title: title.trim(), body: lines.join("\n") };
  });
}

const hasEntries = ({ body }: Chapter): boolean => /^- /m.test(body);

/**
 * Returns true for a valid date. It round-trips the string, because `Date` accepts February 30 and
 * rolls it over into March.
 */
const isDate = (date: string): boolean => new Date(date).toJSON()?.slice(0, 10) === date;

function sectionProblems({ title, body }: Chapter): readonly string[] {
  const sections = splitAt(body, "###");
  const titles = sections.map((section) => section.title);
  const expected = sectionNames.filter((name) => titles.includes(name));
  const problems = sections
    .filter((section) => !hasEntries(section))
    .map((section) => `remove the empty section "${section.title}" from "${title}"`);
  if (titles.length === 0 || titles.join() !== expected.join())
    problems.push(`"${title}" needs sections from this list, in order: ${sectionNames.join("; ")}`);
  return problems;
}

/** Checks the changelog and returns one message per problem. Dates have the form YYYY-MM-DD. */
export function changelogProblems(
  changelog: string,
  { version, today }: { readonly version: string; readonly today: string },
): readonly string[] {
  const chapters = splitAt(changelog, "##");
  const [newest, previous] = chapters.filter(({ title }) => title !== "Unreleased");
  const [newestVersion, date = ""] = newest?.title.split(" - ") ?? [];
  if (newest === undefined || newestVersion !== version)
    return [`the newest release must have the heading "## ${version} - ${today}"`];

  const problems = [...sectionProblems(newest)];
  if (chapters.some((chapter) => chapter.title === "Unreleased" && hasEntries(chapter)))
    problems.push(`move the entries of "Unreleased" to "${newest.title}"`);
  const [previousVersion = "0.0.0", previousDate = ""] = previous?.title.split(" - ") ?? [];
  if (!isDate(date)) problems.push(`"${newest.title}" needs a date, as in "${version} - ${today}"`);
  else if (date > today) problems.push(`the date ${date} is in the future`);
  else if (date < previousDate) problems.push(`the date ${date} is before ${previousVersion}`);
  if (Bun.semver.order(version, previousVersion) <= 0)
    problems.push(`${version} is not higher than the previous release, ${previousVersion}`);
  return problems;
}

/** The changelog's text for this version, without its heading. */
export const releaseNotes = (changelog: string, version: string): string =>
  splitAt(changelog, "##")
    .find(({ title }) => title.startsWith(`${version} `))
    ?.body.trim() ?? "";
