/**
 * The settings of S3 in the environment. They have two sources: the variables with `S3_`, and those
 * with `AWS_`. A platform often sets the `AWS_` variables for its own services, so they can belong to a different
 * provider than the backup.
 */
import { RefusedError } from "../storage.ts";

export type Variables = Readonly<Record<string, string | undefined>>;

export type Source = "S3_" | "AWS_";

export type Setting = { readonly name: string; readonly value: string };

const credentialNames = [
  "ACCESS_KEY_ID",
  "SECRET_ACCESS_KEY",
  "SESSION_TOKEN",
  "CREDENTIAL_PROCESS",
] as const;

const awsEndpointNames = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"] as const;

/** The first of these variables that is set. An empty variable counts as unset. */
export function firstSetting(variables: Variables, ...names: readonly string[]): Setting | null {
  const name = names.find((one) => variables[one]);
  return name === undefined ? null : { name, value: variables[name]! };
}

const hasCredentials = (variables: Variables, source: Source): boolean =>
  credentialNames.some((name) => variables[`${source}${name}`]);

/** All parts of the credentials come from this source. */
export const credentialSource = (variables: Variables): Source =>
  hasCredentials(variables, "S3_") || !hasCredentials(variables, "AWS_") ? "S3_" : "AWS_";

/** Whether each source has an account of its own. */
function hasTwoAccounts(variables: Variables): boolean {
  const id = variables["S3_ACCESS_KEY_ID"];
  const isSame = Boolean(id) && id === variables["AWS_ACCESS_KEY_ID"];
  return hasCredentials(variables, "S3_") && hasCredentials(variables, "AWS_") && !isSame;
}

/** null: Amazon. Throws if the variables show that the credentials belong to another server. */
export function findEndpoint(variables: Variables): URL | null {
  const own = firstSetting(variables, "S3_ENDPOINT");
  const aws = firstSetting(variables, ...awsEndpointNames);
  if (own === null) {
    if (aws === null) return null;
    if (!hasTwoAccounts(variables)) return parseEndpoint(aws);
    throw new RefusedError(
      `the credentials in the variables S3_… are not those of the server in ${aws.name}: set S3_ENDPOINT`,
    );
  }
  const endpoint = parseEndpoint(own);
  if (aws === null || credentialSource(variables) === "S3_") return endpoint;
  if (parseEndpoint(aws).origin === endpoint.origin) return endpoint;
  throw new RefusedError(
    `the credentials in the variables AWS_… are those of the server in ${aws.name}, and S3_ENDPOINT names another one: set S3_ACCESS_KEY_ID and S3_SECRET_ACCESS_KEY`,
  );
}

function parseEndpoint({ name, value }: Setting): URL {
  const url = value.includes("://") ? value : `https://${value}`;
  if (/^https?:\/\/[^/]/i.test(url) && URL.canParse(url)) return new URL(url);
  throw new RefusedError(`${name} is not a URL like https://HOST:PORT`);
}

/** Leaves out the variables with `AWS_` if they describe another account and server. */
export function withoutOtherProvider(variables: Variables): Variables {
  if (!variables["S3_ENDPOINT"] || !hasTwoAccounts(variables)) return variables;
  return Object.fromEntries(Object.entries(variables).filter(([name]) => !name.startsWith("AWS_")));
}
