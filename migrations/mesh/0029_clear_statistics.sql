-- no-transaction
call mesh.clear_statistics();
