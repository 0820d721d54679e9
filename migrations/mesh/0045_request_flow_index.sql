-- no-transaction
-- A capture finds the requests that published nothing by their flow. Other requests are not in this index.
create index concurrently if not exists request_flow on mesh.request (flow_id) where flow_id is not null;
