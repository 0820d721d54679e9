-- Flows that are open during the upgrade keep their context. This only reads the tables that are in use.
insert into mesh.flow (flow_id, context)
select distinct substring(e.headers from '"ce-correlationid", ?"([0-9a-f-]{36})"')::uuid,
       (select jsonb_object_agg(pair ->> 0, pair ->> 1) from json_array_elements(e.headers::json) as pair
        where starts_with(pair ->> 0, 'ce-ctx'))
from (select headers from mesh.outbox union all select headers from mesh.outbox_sent
      union all select headers[1] from mesh.scheduled) as e
where strpos(e.headers, '["ce-ctx') > 0 and e.headers ~ '"ce-correlationid", ?"[0-9a-f-]{36}"';
