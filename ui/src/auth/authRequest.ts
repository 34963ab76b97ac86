import { ApiError, apiFetch } from "@/api/client";

/** The login endpoints of `src/ui_server`, which are private to the UI and not part of the API. */
interface Responses {
  methods: { proxy: boolean; issuer: string | null };
  "oidc/config": { authorizationEndpoint: string; clientId: string; scope: string };
  "oidc/token": { token: string };
  link: { token: string };
}

export async function authRequest<Path extends keyof Responses>(
  path: Path,
  body?: Record<string, string>,
): Promise<Responses[Path]> {
  const headers = { "Content-Type": "application/json" };
  const init = body && { method: "POST", headers, body: JSON.stringify(body) };
  const response = await apiFetch(`/ui/auth/${path}`, init);
  if (response.ok) return response.json();
  throw new ApiError(response.status, await response.json().catch(() => undefined));
}
