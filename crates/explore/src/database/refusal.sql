-- Lets `explore` refuse the commit of a step. A step's transaction is the one that claims a delivery or publishes an event.

-- It is 0 while steps may commit, 1 once they may not, 2 once one was refused, and 3 once a request was stopped after its stand-in.
-- A sequence, because a rollback does not undo it.
create sequence mesh.refusal minvalue 0;
grant all on sequence mesh.refusal to public;

create function mesh.refuse_step() returns void language plpgsql as $$
begin
    raise exception 'explore rolls this step back on purpose';
end $$;

-- PostgreSQL runs the query of a held cursor at the commit. A deferred trigger would fire early after `set constraints`.
create function mesh.refuse_step_at_commit() returns trigger language plpgsql as $$
begin
    perform setval('mesh.refusal', 2);
    if not exists (select from pg_cursors where name = 'mesh_refuses_step') then
        execute 'declare mesh_refuses_step cursor with hold for select mesh.refuse_step()';
    end if;
    return new;
end $$;

-- The Python library calls this once it has committed a stand-in for the user of a recorded request. Those rows are not the view's,
-- so the request ends here, and is rolled back from the rows that include them.
create function mesh.report_stand_in() returns void language plpgsql as $$
begin
    if pg_sequence_last_value('mesh.refusal') > 0 then
        perform setval('mesh.refusal', 3);
        perform mesh.refuse_step();
    end if;
end $$;

-- A subscriber with one attempt has to record its dead letter, or the runtime would take the refusal for an outage.
create trigger arm_refusal before insert on mesh.inbox for each row
    when (pg_sequence_last_value('mesh.refusal') > 0 and new.no_effect is distinct from 'dead_letter')
    execute function mesh.refuse_step_at_commit();

-- Triggers fire in the order of their names, and none fires after `divert`.
create trigger arm_refusal before insert on mesh.outbox for each row
    when (pg_sequence_last_value('mesh.refusal') > 0)
    execute function mesh.refuse_step_at_commit();
