struct InvoicePaid {
    id: String,
    payment: String,
    cents: i64,
    /// If the event only names its invoice, fetch this from the sender, and propagate any error.
    invoice_metadata: std::collections::HashMap<String, String>,
}

async fn handle_event(db: sqlx::PgPool, event: InvoicePaid) -> anyhow::Result<()> {
    let Some(invoice) = event.invoice_metadata.get("shop_invoice") else {
        tracing::info!(event.id, "ignored the invoice of another application");
        return Ok(());
    };

    on_invoice_paid(db, event.id, event.payment, invoice.parse()?, event.cents).await
}
