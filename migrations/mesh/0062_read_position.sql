alter table mesh.history add column read_position jsonb, add column accepted_gaps jsonb not null default '[]';
comment on column mesh.history.read_position is 'How far the service has settled the stream. Events that expire beyond it are a gap';
comment on column mesh.history.accepted_gaps is 'The gaps that operators have accepted, each with who and why';

-- The position of a consumer stays behind while no event matches its filters. Only the checkpoint tells such a service from one that
-- has been down.
update mesh.history
set read_position = (
    select jsonb_object_agg(name, to_char(at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"'))
           || jsonb_build_object('next_sequence', coalesce(backlog_from, last_sequence + 1))
    from jsonb_to_record(checkpoint)
             as _ (stream_created text, last_sequence bigint, last_stored_at timestamptz, consumer_created timestamptz, backlog_from bigint),
         -- The service cuts the time of the stream's creation to milliseconds, and a cast would round it.
         lateral (values ('stream_created', regexp_replace(stream_created, '(\.\d{3})\d+', '\1')::timestamptz),
                         ('since', greatest(consumer_created, case when backlog_from is null then last_stored_at end)),
                         ('taken_at', now())) as times (name, at)
    group by backlog_from, last_sequence)
where checkpoint ->> 'consumer_created' is not null;
