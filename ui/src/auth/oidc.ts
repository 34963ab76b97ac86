// The authorization code flow with PKCE. The member redeems the code, so the page connects only
// to its own origin, and the API verifies the ID token on every request.
import { authRequest } from "./authRequest";
import { storedToken } from "./session";

export const CALLBACK = "/ui/callback";
const ATTEMPT = "kelson.oidc";
const RENEWED_AT = "kelson.oidc.renewed";
/** Prevents a redirect loop if the API rejects each new token. */
const MIN_RENEWAL_INTERVAL_MS = 30_000;

interface Attempt {
  state: string;
  nonce: string;
  verifier: string;
  returnTo: string;
  isRenewal: boolean;
}

function base64url(bytes: Uint8Array): string {
  const base64 = btoa(String.fromCharCode(...bytes));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

function random(): string {
  return base64url(crypto.getRandomValues(new Uint8Array(32)));
}

/** An unverified claim, if the token is an ID token. */
function claim(token: string | null, name: "nonce" | "sub"): unknown {
  const payload = token?.split(".")[1] ?? "";
  try {
    return JSON.parse(atob(payload.replaceAll("-", "+").replaceAll("_", "/")))[name];
  } catch {
    return undefined;
  }
}

/** Navigates to the identity provider. */
export function startOidc(): Promise<void> {
  return authorize(false);
}

/**
 * Replaces a rejected ID token through the user's session at the provider, so that the browser
 * needs no refresh token. Returns whether the page is navigating there.
 */
export async function renewOidc(): Promise<boolean> {
  const isRecent =
    Date.now() - Number(sessionStorage.getItem(RENEWED_AT)) < MIN_RENEWAL_INTERVAL_MS;
  // An unfinished attempt means that the user came back from the provider without an answer.
  if (!claim(storedToken(), "nonce") || isRecent || sessionStorage.getItem(ATTEMPT)) return false;
  sessionStorage.setItem(RENEWED_AT, String(Date.now()));
  return authorize(true).then(
    () => true,
    () => false,
  );
}

async function authorize(isRenewal: boolean): Promise<void> {
  const { authorizationEndpoint, clientId, scope } = await authRequest("oidc/config");
  const returnTo = location.href;
  const attempt: Attempt = {
    state: random(),
    nonce: random(),
    verifier: random(),
    returnTo,
    isRenewal,
  };
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(attempt.verifier));
  const parameters = {
    response_type: "code",
    client_id: clientId,
    redirect_uri: location.origin + CALLBACK,
    scope,
    state: attempt.state,
    nonce: attempt.nonce,
    code_challenge: base64url(new Uint8Array(digest)),
    code_challenge_method: "S256",
    ...(isRenewal && { prompt: "none" }),
  };
  const url = new URL(authorizationEndpoint);
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  sessionStorage.setItem(ATTEMPT, JSON.stringify(attempt));
  location.assign(url);
}

/** Handles the provider's redirect: restores the original URL and returns the ID token. */
export async function finishOidc(): Promise<string> {
  const query = new URLSearchParams(location.search);
  const attempt: Attempt | null = JSON.parse(sessionStorage.getItem(ATTEMPT) ?? "null");
  sessionStorage.removeItem(ATTEMPT);
  history.replaceState(null, "", attempt?.returnTo ?? "/ui/");
  if (!attempt || attempt.state !== query.get("state")) {
    throw new Error("This login was not started in this tab. Log in again.");
  }
  const code = query.get("code");
  if (!code) {
    const reason = query.get("error_description") ?? query.get("error") ?? "no reason given";
    if (attempt.isRenewal) throw new Error(`Your session has ended (${reason}). Log in again.`);
    throw new Error(`The identity provider denied the login: ${reason}`);
  }
  const grant = { code, verifier: attempt.verifier, redirectUri: location.origin + CALLBACK };
  const { token } = await authRequest("oidc/token", grant);
  if (claim(token, "nonce") !== attempt.nonce) {
    throw new Error("The identity provider returned a token for another login. Log in again.");
  }
  if (attempt.isRenewal && claim(token, "sub") !== claim(storedToken(), "sub")) {
    throw new Error("You have logged out or changed accounts. Log in again.");
  }
  return token;
}
