-- The stream sequence of the last message that the bridge has taken. It commits with that message's event.
create table if not exists position (is_only boolean primary key default true, sequence bigint not null);
insert into position (sequence) values (0) on conflict do nothing;

-- Messages that are no scan, so that they neither hold up the others nor get lost.
create table if not exists unreadable (sequence bigint primary key, body bytea not null);
