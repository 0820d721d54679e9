-- A reply is stored encrypted under its Idempotency-Key. migrations/routines/idempotency.sql explains the rows.
alter table mesh.idempotency add column encrypted_reply bytea;
comment on column mesh.idempotency.encrypted_reply is
    'Nonce, ciphertext and tag of the reply in AES-256-GCM; without it, a repeat gets the status, headers and body';
comment on column mesh.idempotency.scope is
    'A tilde and a digest of the caller, or an asterisk for a caller without a name; anything else is from 0.6.0 or earlier';
comment on column mesh.idempotency.credentials is 'Salted digest of the secrets and credentials of a request to 0.6.0';

-- The migration of the routines gives it its body, before any build stores such a key.
create function mesh.refuse_used_key() returns trigger language plpgsql as $$
begin
    return new;
end
$$;

-- Only 0.6.0 stores a key itself, and a probe has no fingerprint.
create trigger idempotency_refuses_used_key before insert on mesh.idempotency
    for each row when (not starts_with(new.key, 'restored ') and new.fingerprint <> '') execute function mesh.refuse_used_key();
