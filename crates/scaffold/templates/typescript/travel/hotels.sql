create table if not exists stay (trip_id uuid primary key);
