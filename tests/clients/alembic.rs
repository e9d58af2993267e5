//! The code of `docs/migrations.md`, with several replicas, Alembic and PostgreSQL.

use std::{fs, process::Command, time::Duration};

use leasewarden_harness::{Postgres, Process, Release, Store, command, eventually_within, output};

use crate::{client::installed, guides::program};

/// Each replica takes about a second of a processor to import SQLAlchemy.
const LIMIT: Duration = Duration::from_secs(180);

/// It fails halfway in the first replica that runs it.
const REVISION: &str = "
import os, time
from alembic import op
revision, down_revision = 'orders', None

def upgrade():
    print('migrates', flush=True)
    op.execute('CREATE TABLE orders (id integer)')
    while not os.path.exists('finish'):
        time.sleep(0.1)
    if not os.path.exists('failed'):
        os.mkdir('failed')
        op.execute('SELECT 1 / 0')
    op.execute('ALTER TABLE orders ADD total integer')
";

async fn replicas_migrate_once(count: usize, store: &Store, replica: &mut Command, waiting: &str) {
    let database = Postgres::start();
    let file = |name| store.folder().join(name);
    let alembic =
        async |arguments: &[&str]| output(store.configure(command("alembic").args(arguments))).await;
    alembic(&["init", "schema"]).await.success();
    let url = format!(
        "postgresql+psycopg://test@/postgres?host={}",
        database.folder().display()
    );
    let settings = fs::read_to_string(file("alembic.ini")).unwrap();
    fs::write(
        file("alembic.ini"),
        settings.replace("driver://user:pass@localhost/dbname", &url),
    )
    .unwrap();
    fs::write(file("schema/versions/orders.py"), REVISION).unwrap();

    let mut replicas = Vec::from_iter((0..count).map(|_| Process::start(replica).with_limit(LIMIT)));
    let migrates = |replica: &Process| replica.stdout().contains("migrates");
    eventually_within(LIMIT, "one migrates, and the others wait", async || {
        replicas.iter().any(migrates)
            && replicas
                .iter()
                .all(|replica| migrates(replica) || replica.stderr().contains(waiting))
    })
    .await;
    assert!(replicas.iter_mut().all(Process::is_running));
    let first = replicas.iter().position(migrates).unwrap();
    fs::write(file("finish"), "").unwrap();
    for (index, replica) in replicas.iter_mut().enumerate() {
        assert_eq!(replica.ends().await.success(), index != first);
    }
    assert!(replicas[first].stderr().contains("division by zero"));
    assert_eq!(replicas.iter().filter(|replica| migrates(replica)).count(), 2);

    // A replica of the old version.
    fs::remove_file(file("schema/versions/orders.py")).unwrap();
    alembic(&["upgrade", "head"])
        .await
        .assert(255, "Can't locate revision identified by 'orders'");
}

#[tokio::test]
async fn the_init_container_migrates_postgresql_once() {
    let store = Store::kubernetes().await;
    let manifest = program(None, "migrations.md", "yaml");
    let (_, line) = manifest.split_once("command: [leasewarden, ").unwrap();
    let arguments: Vec<_> = line.split_once(']').unwrap().0.split(", ").collect();
    replicas_migrate_once(10, &store, &mut store.command(&arguments), "standing by").await;
}

with_both_manuals!(the_app_migrates_postgresql_once);

async fn the_app_migrates_postgresql_once(release: Option<&Release>) {
    let store = Store::kubernetes().await;
    let server = Process::start(&mut store.command(&["serve", "--listen=127.0.0.1:0", "--log-format=json"]));
    let mut app = command("python-with-alembic");
    app.args(["-c", &program(release, "migrations.md", "python")])
        .current_dir(store.folder())
        .env("PYTHONPATH", installed("python", None))
        .env("LEASEWARDEN_URL", format!("http://{}", server.address().await));
    // One test with many replicas is enough.
    let count = if release.is_some() { 2 } else { 10 };
    replicas_migrate_once(count, &store, &mut app, "waiting for the lock 'shop-schema'").await;
}
