-- An Idempotency-Key belongs to its caller. Both columns hold digests, so that they reveal neither a user nor a credential.
alter table mesh.idempotency
    add column scope text collate "C" not null default '',
    add column credentials text;
comment on column mesh.idempotency.scope is
    'Digest of the key, the context and the user; empty when an older build wrote the row, which then holds for every caller';
comment on column mesh.idempotency.credentials is
    'Salted digest of the secrets of the request, and of its credentials unless it had a user';

alter type mesh.sent_request add attribute user_id text, add attribute credentials text,
    add attribute build text, add attribute source_digest text;
