// Calls that must type-check against the types of openapi-typescript. They are not run.

import createClient from "openapi-fetch";
import type { components, paths } from "./haystore.js";

const client = createClient<paths>();

export async function signUp(name: string): Promise<string | undefined> {
  await client.POST("/api/nfs/tenants", { body: { name } });
  await client.PUT("/api/nfs/tenants/{tenant}/quota", { params: { path: { tenant: name } }, body: { hard_objects: 9 } });
  const key = await client.POST("/api/nfs/keys", { body: { tenant: name, name: "backend", access: "write" } });
  return key.data?.token;
}

export async function omitOptionalFields(path: string): Promise<void> {
  await client.POST("/api/nfs/presign", { body: { path } });
  await client.POST("/api/nfs/shares", { body: { path } });
  await client.POST("/api/nfs/upload/init", { body: { path } });
  await client.PUT("/api/nfs/webhooks/rules", { body: { name: "all", path, target: "backend" } });
  await client.GET("/api/nfs/list/{path}", { params: { path: { path }, query: { limit: 10 } } });
}

// @ts-expect-error A required field stays required.
export const incomplete: components["schemas"]["PresignRequest"] = {};
