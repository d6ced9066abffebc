/**
 * Reads S3 settings from environment variables, whose names can start with either `S3_` or `AWS_`.
 * Hosting platforms often set the `AWS_` variables for their own services. Those variables may
 * therefore have nothing to do with the provider that stores the backup.
 */
import { RefusedError } from "../storage.ts";

export type Variables = Readonly<Record<string, string | undefined>>;

export type Source = "S3_" | "AWS_";

export type Setting = { readonly name: string; readonly value: string };

type CredentialName =
  "ACCESS_KEY_ID" | "SECRET_ACCESS_KEY" | "SESSION_TOKEN" | "CREDENTIAL_PROCESS";

const awsEndpointNames = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"] as const;

/**
 * Returns the first of the named variables that is set, or null. An empty variable counts as unset.
 */
export function firstSetting(variables: Variables, ...names: readonly string[]): Setting | null {
  const name = names.find((one) => variables[one]);
  return name === undefined ? null : { name, value: variables[name]! };
}

const hasAccount = (variables: Variables, source: Source): boolean =>
  firstSetting(variables, `${source}ACCESS_KEY_ID`, `${source}CREDENTIAL_PROCESS`) !== null;

/** Returns whether the `S3_` and `AWS_` variables hold credentials for two different accounts. */
function hasTwoAccounts(variables: Variables): boolean {
  const id = variables["S3_ACCESS_KEY_ID"];
  const isSame = Boolean(id) && id === variables["AWS_ACCESS_KEY_ID"];
  return hasAccount(variables, "S3_") && hasAccount(variables, "AWS_") && !isSame;
}

/**
 * Returns a credential field from its `S3_` environment variable, falling back to the corresponding
 * `AWS_` variable. The fallback is skipped if the `S3_` and `AWS_` variables belong to different
 * accounts. This prevents an unrelated account's session token from being sent to the backup
 * server.
 */
export function credentialOf(variables: Variables, name: CredentialName): string | undefined {
  const own = variables[`S3_${name}`] || undefined;
  const hasOwnKeys = variables["S3_ACCESS_KEY_ID"] && variables["S3_SECRET_ACCESS_KEY"];
  if (name === "CREDENTIAL_PROCESS" && hasOwnKeys) return own;
  const isOtherAccount = name !== "CREDENTIAL_PROCESS" && hasTwoAccounts(variables);
  return own ?? (isOtherAccount ? undefined : variables[`AWS_${name}`] || undefined);
}

/**
 * Returns the environment variable prefix (`S3_` or `AWS_`) to mention in an error about missing
 * credentials.
 */
export const credentialSource = (variables: Variables): Source =>
  hasAccount(variables, "S3_") || !hasAccount(variables, "AWS_") ? "S3_" : "AWS_";

/**
 * Returns the custom endpoint, or null to use AWS. An endpoint in an `AWS_` variable is used even
 * when the credentials come from the `S3_` variables. This is intentional, because both sets of
 * variables can refer to the same account even if their access keys differ.
 */
export function findEndpoint(variables: Variables): URL | null {
  const setting = firstSetting(variables, "S3_ENDPOINT", ...awsEndpointNames);
  return setting === null ? null : parseEndpoint(setting);
}

function parseEndpoint({ name, value }: Setting): URL {
  const url = value.includes("://") ? value : `https://${value}`;
  if (/^https?:\/\/[^/]/i.test(url) && URL.canParse(url)) return new URL(url);
  throw new RefusedError(`${name} is not a URL like https://HOST:PORT`);
}

/**
 * Returns the environment variables that apply to the backup server. If `S3_ENDPOINT` is set and
 * the `AWS_` credentials differ from the `S3_` credentials, the `AWS_` variables may be meant for
 * another provider. In that case, the result omits all `AWS_` variables.
 */
export function withoutOtherProvider(variables: Variables): Variables {
  if (!variables["S3_ENDPOINT"] || !hasTwoAccounts(variables)) return variables;
  return Object.fromEntries(Object.entries(variables).filter(([name]) => !name.startsWith("AWS_")));
}
