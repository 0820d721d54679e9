// Names the build of this program in the events of its requests. Those of a delivery get it from the sidecar.

/** The fields for `mesh.claim_request`. */
export const BUILD: Readonly<Record<"build" | "source_digest", string | undefined>> = {
  build: process.env.SAGAMESH_BUILD,
  source_digest: process.env.SAGAMESH_DIGEST,
};
