import { authRequest } from "./authRequest";
import { fetchIdentity } from "./identity";
import { CALLBACK, finishOidc } from "./oidc";
import { storedToken, storeToken } from "./session";

/** Stores a token once the API has accepted it. */
export async function logIn(token: string): Promise<void> {
  if (!/^[!-~]+$/.test(token)) throw new Error("A token is one line of ASCII without spaces.");
  await fetchIdentity(token);
  storeToken(token);
}

/** The single-use code in a link from `kelson ui`. */
export function linkCode(): string | null {
  return new URLSearchParams(location.hash.slice(1)).get("login");
}

/** Completes the login that the URL carries, if any. */
export async function logInFromUrl(): Promise<void> {
  if (location.pathname === CALLBACK) return logIn(await finishOidc());
  const code = linkCode();
  if (!code) return;
  history.replaceState(null, "", location.pathname + location.search);
  try {
    storeToken((await authRequest("link", { code })).token);
  } catch (error) {
    // Opening a link twice in one browser is harmless.
    if (!storedToken()) throw error;
  }
}
