import { createContext, useContext } from "react";
import { api, type Schemas, unwrap } from "@/api/client";

export type Identity = Schemas["AccessCheck"];

export const IdentityContext = createContext<Identity | undefined>(undefined);

/** The current user and their roles. */
export function useIdentity(): Identity {
  const identity = useContext(IdentityContext);
  if (!identity) throw new Error("useIdentity is used outside AuthGate");
  return identity;
}

/** Identifies the holder of `token`, or of the stored token. */
export function fetchIdentity(token?: string): Promise<Identity> {
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  return unwrap(api.GET("/v1/access/check", { params: { query: { role: "reader" } }, headers }));
}
