// The authorization code flow with PKCE. The member redeems the code, so the page connects only
// to its own origin, and the API verifies the ID token on every request.
import { authRequest } from "./authRequest";

export const CALLBACK = "/ui/callback";
const ATTEMPT = "kelson.oidc";

interface Attempt {
  state: string;
  nonce: string;
  verifier: string;
  returnTo: string;
}

function base64url(bytes: Uint8Array): string {
  const base64 = btoa(String.fromCharCode(...bytes));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

function random(): string {
  return base64url(crypto.getRandomValues(new Uint8Array(32)));
}

function nonceOf(token: string): unknown {
  const payload = token.split(".")[1] ?? "";
  return JSON.parse(atob(payload.replaceAll("-", "+").replaceAll("_", "/"))).nonce;
}

/** Navigates to the identity provider. */
export async function startOidc(): Promise<void> {
  const { authorizationEndpoint, clientId, scope } = await authRequest("oidc/config");
  const returnTo = location.href;
  const attempt: Attempt = { state: random(), nonce: random(), verifier: random(), returnTo };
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
    throw new Error(`The identity provider denied the login: ${reason}`);
  }
  const grant = { code, verifier: attempt.verifier, redirectUri: location.origin + CALLBACK };
  const { token } = await authRequest("oidc/token", grant);
  if (nonceOf(token) !== attempt.nonce) {
    throw new Error("The identity provider returned a token for another login. Log in again.");
  }
  return token;
}
