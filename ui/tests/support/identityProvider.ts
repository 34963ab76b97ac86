import { createHash, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

export const CLIENT_ID = "kelson-ui";

function encode(value: object): string {
  return Buffer.from(JSON.stringify(value)).toString("base64url");
}

/** A mock OIDC provider that approves every login and enforces PKCE. It sends no CORS headers. */
export class IdentityProvider {
  /** Overrides of the claims in ID tokens. */
  claims: Record<string, unknown> = {};
  /** The `Authorization` header that the token endpoint requires. */
  authorization: string | undefined;
  /** Whether a request with `prompt=none` succeeds. */
  hasSession = true;
  private readonly keys = generateKeyPairSync("rsa", { modulusLength: 2048 });
  private readonly codes = new Map<string, URLSearchParams>();
  private readonly server = createServer((request, response) => this.serve(request, response));

  static async start(): Promise<IdentityProvider> {
    const provider = new IdentityProvider();
    await once(provider.server.listen(0, "127.0.0.1").unref(), "listening");
    return provider;
  }

  get issuer(): string {
    return `http://127.0.0.1:${(this.server.address() as AddressInfo).port}`;
  }

  idToken(nonce: string | null = null): string {
    const exp = Math.floor(Date.now() / 1000) + 600;
    const claims = { iss: this.issuer, aud: CLIENT_ID, sub: "1", email: "sso@example.com", exp };
    const body = `${encode({ alg: "RS256", kid: "1" })}.${encode({ ...claims, nonce, ...this.claims })}`;
    return `${body}.${sign("sha256", Buffer.from(body), this.keys.privateKey).toString("base64url")}`;
  }

  private async serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { issuer } = this;
    const { pathname, searchParams } = new URL(request.url ?? "", issuer);
    const json = (body: object, status = 200): void => {
      response.writeHead(status).end(JSON.stringify(body));
    };
    if (pathname === "/authorize") {
      const code = randomUUID();
      this.codes.set(code, searchParams);
      const isDenied = searchParams.get("prompt") === "none" && !this.hasSession;
      const answer = isDenied ? "error=login_required" : `code=${code}`;
      const location = `${searchParams.get("redirect_uri")}?${answer}&state=${searchParams.get("state")}`;
      response.writeHead(302, { location }).end();
    } else if (pathname === "/token") {
      const token = await this.redeem(request);
      json(token ? { id_token: token } : { error: "invalid_grant" }, token ? 200 : 400);
    } else if (pathname === "/keys") {
      json({ keys: [{ ...this.keys.publicKey.export({ format: "jwk" }), kid: "1" }] });
    } else {
      json({
        issuer,
        authorization_endpoint: `${issuer}/authorize`,
        token_endpoint: `${issuer}/token`,
        jwks_uri: `${issuer}/keys`,
      });
    }
  }

  private async redeem(request: IncomingMessage): Promise<string | undefined> {
    const form = new URLSearchParams(await text(request));
    const login = this.codes.get(form.get("code") ?? "");
    this.codes.delete(form.get("code") ?? "");
    const challenge = createHash("sha256").update(form.get("code_verifier") ?? "");
    const valid =
      request.headers["content-type"] === "application/x-www-form-urlencoded" &&
      request.headers.authorization === this.authorization &&
      (this.authorization || form.get("client_id") === CLIENT_ID) &&
      form.get("grant_type") === "authorization_code" &&
      login?.get("code_challenge_method") === "S256" &&
      login.get("code_challenge") === challenge.digest("base64url") &&
      login.get("redirect_uri") === form.get("redirect_uri");
    return valid ? this.idToken(login.get("nonce")) : undefined;
  }
}
