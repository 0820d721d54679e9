-- Keeps secrets out of the rows that the schema `mesh` copies. The names are those of `replay::secrets`, and
-- `libraries/secret-cases.json` tests both.

create or replace function mesh.letters(name text) returns text language sql immutable
return regexp_replace(lower(name collate "C"), '[^a-z]', '', 'g');

create or replace function mesh.names_password(name text) returns boolean language sql immutable
return mesh.letters(name) ~ '(password|passwd|passphrase|pwd)(hash|digest)?$';

-- A name such as `password_changed_at` only describes a secret, but Vault calls a credential `secret_id`.
create or replace function mesh.names_secret(name text) returns boolean language sql immutable
return mesh.letters(name) ~ 'passw|passphrase|secret|csrf|credential|authorization|(pwd|token|apikey|privatekey|cardnumber|cvv|cvc|otp)(hash|digest)?$'
       and (not (name ~* '[_-](at|id|method|state|status|type)$' or name ~ '(At|Id|Method|State|Status|Type)$')
            or mesh.letters(name) like '%secretid');

-- A text that fits the secret's column, and keeps a unique one unique. A short secret could be found from its hash.
create or replace function mesh.stand_in(secret text) returns text language sql stable
return case when mesh.parse_uuid(secret) is not null then left(encode(sha256(convert_to(secret, 'UTF8')), 'hex'), 32)::uuid::text
            when length(secret) < 16 then repeat('0', length(secret))
            else left(encode(sha256(convert_to(secret, 'UTF8')), 'hex'), length(secret)) end;

-- `field` is the secret field that `document` is in. A secret that is in one of the `events` stays, since a handler may compare them.
create or replace function mesh.without_secrets(document jsonb, field text, events jsonb) returns jsonb language plpgsql stable as $$
begin
    if jsonb_typeof(document) = 'object' and document <> '{}' then
        return (select jsonb_object_agg(key, mesh.without_secrets(value, coalesce(field, case when mesh.names_secret(key) then key end), events))
                from jsonb_each(document));
    elsif jsonb_typeof(document) = 'array' and document <> '[]' then
        return (select jsonb_agg(mesh.without_secrets(value, field, events) order by ordinality)
                from jsonb_array_elements(document) with ordinality);
    elsif field is null or jsonb_typeof(document) <> 'string' then
        return document;
    elsif mesh.names_password(field) then
        return '"redacted"';
    elsif jsonb_path_exists(events, 'strict $.** ? (@ == $secret)', jsonb_build_object('secret', document)) then
        return document;
    end if;
    return to_jsonb(mesh.stand_in(document #>> '{}'));
end
$$;
