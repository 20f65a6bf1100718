DO $$
BEGIN
  SET LOCAL lock_timeout = '200ms';
  FOR attempt IN 1..30 LOOP
    BEGIN
      ALTER TABLE fencelock
        ADD IF NOT EXISTS holders jsonb,
        ADD IF NOT EXISTS waiters jsonb,
        SET (toast_tuple_target = 8160);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      PERFORM pg_sleep(0.8);
    END;
  END LOOP;
  RAISE 'another transaction keeps using the table fencelock: end it, and migrate again';
END $$
