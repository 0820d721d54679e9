-- Resets the settings between two handlers of a shared transaction, but keeps the strictest `synchronous_commit` that any of
-- them has asked for. A lower one than the session's own is dropped, since it would weaken the commit of the others.
create function mesh.reset_settings() returns void language plpgsql as $$
declare
    levels constant text[] := '{off, local, remote_write, on, remote_apply}';
    -- `mesh.durability` remembers the level while a later handler lowers it.
    asked  constant integer := greatest(pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')),
                                        pg_catalog.array_position(levels, pg_catalog.current_setting('mesh.durability', true)));
begin
    reset all;
    if asked > pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')) then
        perform pg_catalog.set_config('synchronous_commit', levels[asked], true),
                pg_catalog.set_config('mesh.durability', levels[asked], true);
    end if;
end
$$;

grant execute on function mesh.reset_settings to public;
