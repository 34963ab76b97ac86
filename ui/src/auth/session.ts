// The token lives in localStorage, which is private to one origin. A cookie would also reach
// every task that serves another port of the member's host.
const TOKEN = "kelson.token";

/** The window event for a request that the API rejected as unauthenticated. */
export const UNAUTHENTICATED = "kelson:unauthenticated";

export function storedToken(): string | null {
  return localStorage.getItem(TOKEN);
}

export function storeToken(token: string): void {
  localStorage.setItem(TOKEN, token);
}

export function forgetToken(): void {
  localStorage.removeItem(TOKEN);
}

/** Reloading closes every stream and discards the user's data. */
export function logOut(): void {
  forgetToken();
  location.reload();
}

/** Calls `listener` when another tab logs in or out, until `signal` aborts. */
export function onSessionChange(listener: () => void, signal: AbortSignal): void {
  addEventListener("storage", ({ key }) => (key === TOKEN || key === null) && listener(), {
    signal,
  });
}
