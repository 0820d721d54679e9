-- The ledger has moved as much money for the order as the events say.
select order_id, sum(minor) as unexplained
from (
    select payload ->> 'order_id', (payload #>> '{amount,minor}')::bigint * case event_type when 'charged' then 1 else -1 end
    from event_store where payload ->> 'order_id' in (select key from flow_event)
    union all
    select key, (data #>> '{amount,minor}')::bigint * case name when 'payments.refund_issued' then 1 else -1 end
    from flow_event where name in ('payments.payment_processed', 'payments.refund_issued')
) as moved (order_id, minor)
group by order_id
having sum(minor) <> 0;
