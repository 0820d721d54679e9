alter table mesh.inbox add column is_claimed_alone boolean;
comment on column mesh.inbox.is_claimed_alone is 'A program committed the claim without any work, and has not reported success yet';

alter table mesh.dead_letter add column overtaken_by uuid;
comment on column mesh.dead_letter.overtaken_by is 'A later event of its key that was handled while its subscriber was out of the key order';

-- A trigger needs its function to exist. The migration of the routines gives it its body.
create function mesh.overtake_by_letter() returns trigger language plpgsql as $$
begin
    return null;
end
$$;

-- A parked delivery is settled by deleting its row, on several paths and by every release.
create trigger dead_letter_overtakes after delete on mesh.dead_letter
for each row when (old.state <> 'discarded') execute function mesh.overtake_by_letter();
