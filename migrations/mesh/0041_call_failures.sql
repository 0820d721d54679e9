-- How the attempts of an outside call failed. A delivery's own history ends when it settles, and a replay needs it afterwards.

alter table mesh.call
    add column last_error      text,
    add column failed_attempts integer     not null default 0,
    add column first_called_at timestamptz not null default now(),
    add column is_redriven     boolean     not null default false,
    add column later_result    text;
-- Statistics would keep samples of personal data that an erasure cannot reach.
alter table mesh.call alter last_error set statistics 0;
comment on column mesh.call.last_error is 'The error of the last call that failed. It stays when a later one succeeds';
comment on column mesh.call.failed_attempts is 'The number of the last attempt of the delivery in which the call failed';
comment on column mesh.call.is_redriven is 'The delivery had become a dead letter before the call got its result';
comment on column mesh.call.later_result is 'Only in a replay: the captured result, which follows the captured failures';
