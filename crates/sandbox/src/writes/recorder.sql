-- Lets every write to a table leave the row as it was, and as it is now.

create table mesh.written (number bigint generated always as identity primary key, relation oid not null, before jsonb, after jsonb);

-- The settings keep a row's JSON the same in every session.
create function mesh.row_as_json(item anyelement, nullable_json text[]) returns jsonb language plpgsql stable
set timezone = 'UTC' set extra_float_digits = 1 set bytea_output = 'hex' set intervalstyle = 'postgres' set datestyle = 'ISO' as $$
declare
    content  jsonb;
    name     text;
    is_value boolean;
begin
    content := to_jsonb(item);
    foreach name in array nullable_json loop
        continue when content -> name <> 'null';
        execute format('select ($1).%I is not null', name) into is_value using item;
        if is_value then
            content := content || jsonb_build_object(name, '{"mesh.json": null}'::jsonb);
        end if;
    end loop;
    return content;
exception when untranslatable_character then
    -- A `json` column may hold a zero character, which must not fail the handler.
    return replace(to_json(item)::text, '\u0000', '\u0020')::jsonb;
end
$$;

create function mesh.note_write() returns trigger language plpgsql security definer as $$
declare
    relation      constant oid := coalesce(pg_partition_root(tg_relid), tg_relid);
    nullable_json constant text[] := tg_argv[0];
    before        jsonb;
    after         jsonb;
begin
    if tg_op = 'TRUNCATE' then
        execute format('insert into mesh.written (relation, before) select $1, mesh.row_as_json(t.*, $2) from %s t', tg_relid::regclass)
            using relation, nullable_json;
        return null;
    end if;
    if tg_op <> 'INSERT' then
        before := mesh.row_as_json(old, nullable_json);
    end if;
    if tg_op <> 'DELETE' then
        after := mesh.row_as_json(new, nullable_json);
    end if;
    insert into mesh.written (relation, before, after) values (relation, before, after);
    return null;
end
$$;

-- Triggers fire in the order of their names. These come first, so that a row is noted before another trigger changes it again.
create procedure mesh.note_writes(relation regclass, nullable_json text[]) language plpgsql as $$
begin
    execute format('create trigger "!mesh_write" after insert or update or delete on %1$s for each row execute function mesh.note_write(%2$L);
                    create trigger "!mesh_truncate" before truncate on %1$s execute function mesh.note_write(%2$L)',
                   relation, nullable_json);
end
$$;
