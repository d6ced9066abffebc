/**
 * The settings of S3 in the environment. They have two sources: the variables with `S3_`, and those
 * with `AWS_`. A platform often sets the `AWS_` variables for its own services, so they can belong to a different
 * provider than the backup.
 */
import { RefusedError } from "../storage.ts";

export type Variables = Readonly<Record<string, string | undefined>>;

export type Source = "S3_" | "AWS_";

export type Setting = { readonly name: string; readonly value: string };

type CredentialName =
  | "ACCESS_KEY_ID"
  | "SECRET_ACCESS_KEY"
  | "SESSION_TOKEN"
  | "CREDENTIAL_PROCESS";

const awsEndpointNames = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"] as const;

/** The first of these variables that is set. An empty variable counts as unset. */
export function firstSetting(variables: Variables, ...names: readonly string[]): Setting | null {
  const name = names.find((one) => variables[one]);
  return name === undefined ? null : { name, value: variables[name]! };
}

const hasAccount = (variables: Variables, source: Source): boolean =>
  firstSetting(variables, `${source}ACCESS_KEY_ID`, `${source}CREDENTIAL_PROCESS`) !== null;

/** Whether each source has an account of its own. */
function hasTwoAccounts(variables: Variables): boolean {
  const id = variables["S3_ACCESS_KEY_ID"];
  const isSame = Boolean(id) && id === variables["AWS_ACCESS_KEY_ID"];
  return hasAccount(variables, "S3_") && hasAccount(variables, "AWS_") && !isSame;
}

/**
 * A part of the credentials. The `AWS_` variables fill the gaps of the `S3_` ones, unless they are
 * those of another account: its session token must not reach the server of the backup.
 */
export function credentialOf(variables: Variables, name: CredentialName): string | undefined {
  const own = variables[`S3_${name}`] || undefined;
  const hasOwnKeys = variables["S3_ACCESS_KEY_ID"] && variables["S3_SECRET_ACCESS_KEY"];
  if (name === "CREDENTIAL_PROCESS" && hasOwnKeys) return own;
  const isOtherAccount = name !== "CREDENTIAL_PROCESS" && hasTwoAccounts(variables);
  return own ?? (isOtherAccount ? undefined : variables[`AWS_${name}`] || undefined);
}

/** The prefix of the variables that an error about missing credentials names. */
export const credentialSource = (variables: Variables): Source =>
  hasAccount(variables, "S3_") || !hasAccount(variables, "AWS_") ? "S3_" : "AWS_";

/** null: Amazon. A provider gives one account many keys, so the credentials do not choose the server. */
export function findEndpoint(variables: Variables): URL | null {
  const setting = firstSetting(variables, "S3_ENDPOINT", ...awsEndpointNames);
  return setting === null ? null : parseEndpoint(setting);
}

function parseEndpoint({ name, value }: Setting): URL {
  const url = value.includes("://") ? value : `https://${value}`;
  if (/^https?:\/\/[^/]/i.test(url) && URL.canParse(url)) return new URL(url);
  throw new RefusedError(`${name} is not a URL like https://HOST:PORT`);
}

/** Leaves out the variables with `AWS_` if they may describe another account and server. */
export function withoutOtherProvider(variables: Variables): Variables {
  if (!variables["S3_ENDPOINT"] || !hasTwoAccounts(variables)) return variables;
  return Object.fromEntries(Object.entries(variables).filter(([name]) => !name.startsWith("AWS_")));
}
