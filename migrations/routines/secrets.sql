-- Keeps secrets out of the rows that the schema `mesh` copies. The names are those of `capture::secrets`, and
-- `libraries/secret-cases.json` tests both.

create or replace function mesh.letters(name text) returns text language sql immutable
return regexp_replace(lower(name collate "C"), '[^a-z]', '', 'g');

create or replace function mesh.names_password(name text) returns boolean language sql immutable
return mesh.letters(name) ~ '(password|passwd|passphrase|pwd)(hash|digest)?$';

-- The words of a name in any case style, in lower case and separated by spaces.
create or replace function mesh.words(name text) returns text language sql immutable
return lower(regexp_replace(name collate "C", '(?<=[a-z])(?=[A-Z])|(?=[A-Z][a-z]{2})|[^a-zA-Z]+', ' ', 'g'));

-- Short terms count only as words, which leaves out `shipping`. A name such as `password_changed_at` only describes a secret.
create or replace function mesh.names_secret(name text) returns boolean language sql immutable
return (mesh.letters(name) ~ 'passw|passphrase|passcode|passport|pwd|secret|credential|authori[sz]ation|csrf|xsrf|cvv|cvc|mnemonic'
                             '|(api|access|private|session|signing|encryption)key|seedphrase|securityanswer|socialsecurity'
                             '|(access|auth|backup|mfa|pin|recovery|reset|security|sort|verification)code'
                             '|(account|card|routing)number|(credit|debit)card|bankaccount'
        or mesh.words(name) ~ '(token|otp)(hash|digest)?\y|\y(auth|cards?|cookies?|ibans?|jwt|pan|pass|pins?|pw|ssn)\y')
       and mesh.words(name) !~ '\y(amount|at|balance|brand|count|id|method|on|state|status|type) *$'
       or mesh.letters(name) ~ '(national|secret|tax)id$';

-- Whether a number in a secret field is the secret itself, as in `pin` and `card_number`, and no count or price, as in `pin_attempts`.
create or replace function mesh.names_secret_number(name text) returns boolean language sql immutable
return mesh.words(name) ~ '\y(number|code) *$' or mesh.names_secret(substring(mesh.words(name) from '([a-z]+) *$'));

-- A text that fits the secret's column, and keeps a unique one unique. A short secret could be found from its hash.
create or replace function mesh.stand_in(secret text) returns text language sql stable
return case when mesh.parse_uuid(secret) is not null then left(encode(sha256(convert_to(secret, 'UTF8')), 'hex'), 32)::uuid::text
            when length(secret) < 16 then repeat('0', length(secret))
            else left(encode(sha256(convert_to(secret, 'UTF8')), 'hex'), length(secret)) end;

-- `field` is the secret field that `document` is in. A secret that is in one of the `events` stays, since a handler may compare them.
create or replace function mesh.without_secrets(document jsonb, field text, events jsonb) returns jsonb language plpgsql stable as $$
begin
    if jsonb_typeof(document) = 'object' and document <> '{}' then
        return (select jsonb_object_agg(key, case when secret is not null and jsonb_typeof(value) = 'number' and mesh.names_secret_number(key)
                                                  then '0' else mesh.without_secrets(value, secret, events) end)
                from jsonb_each(document), coalesce(field, case when mesh.names_secret(key) then key end) as secret);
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
